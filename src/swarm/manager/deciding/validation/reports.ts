/**
 * Validates what nodes report, before a manager stores it or passes it on. Root on a node can send anything, and one
 * value that the API cannot format, or a client cannot parse, would break a whole listing. This module is pure.
 *
 * Values are corrected or dropped where possible, because an agent repeats a rejected report forever.
 */
import { create, toBinary } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import type { LogMessage } from "#proto/docker/swarmkit/logbroker_pb.js";
import {
  type BlockedPath,
  BlockedPathSchema,
  type HeldNetwork,
  HoldingsSchema,
  type VolumeCopy,
  VolumeCopySchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import {
  type GenericResource,
  type NodeDescription,
  NodeDescriptionSchema,
  type PortConfig,
  PortConfig_Protocol,
  PortConfig_PublishMode,
  TaskState,
  type TaskStatus,
  TaskStatusSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import { parseIp, parseIpv4Subnet, plainIp } from "../../../../base/net/address.ts";
import { MAX_PORT } from "../../../../base/net/host-port.ts";
import { hasFeature } from "../../../specs/features.ts";
import type { Reader } from "../../../store/memory.ts";
import { isGone, reportsCopies } from "../../../volumes/copies.ts";
import type { CopyReport, PassStatus, UnfinishedTransfer } from "../../../volumes/transfers.ts";
import { isProven } from "../records/proofs.ts";

const MAX_COPIES = 5_000;
/** A node with many plugins and labels sends a few thousand bytes. */
const MAX_DESCRIPTION_BYTES = 128 << 10;
/** A larger status is reduced to its state and its truncated texts. */
const MAX_STATUS_BYTES = 32 << 10;
const MAX_TEXT = 4096;
const MAX_NAME = 255;
const MAX_PATHS = 64;
const MAX_PATH_BYTES = 512;
const MAX_HOLDINGS_BYTES = 1 << 20;
const MAX_TRANSFERS = 256;
const MAX_TRANSFER_BYTES = 16 << 10;
const MAX_ATTACHMENT_ADDRESSES = 16;
/** Volumes of one node share an ID only if their directory was copied by hand. */
const MAX_COPIES_PER_ID = 16;
/** Leaves room for later commits in the 32 bits of a generation. */
const MAX_UNPROVEN_GENERATION = 2 ** 31;
/** The years 1 to 9999, which RFC 3339 can express. */
const secondsRange = { min: -62_135_596_800n, max: 253_402_300_799n };

/** A larger number is rounded in JSON, and may then overflow a client's integer. */
const clampCount = (value: number | bigint): number => Math.min(Math.max(Number(value), 0), Number.MAX_SAFE_INTEGER);

function validTime(time: Timestamp | undefined): Timestamp | undefined {
  if (!time || time.seconds < secondsRange.min || time.seconds > secondsRange.max) return undefined;
  return time.nanos >= 0 && time.nanos < 1e9 ? time : undefined;
}

function isValidResource({ resource }: GenericResource): boolean {
  const value = resource.value?.value;
  return typeof value === "bigint" ? BigInt(clampCount(value)) === value : value !== undefined;
}

export function validDescription(description: NodeDescription): NodeDescription {
  if (toBinary(NodeDescriptionSchema, description).length > MAX_DESCRIPTION_BYTES) {
    throw new GrpcError(status.INVALID_ARGUMENT, "the node's description is too large");
  }
  const { hostname, resources } = description;
  return {
    ...description,
    // Limit the host name, because each of the node's volume pins stores a copy of it.
    hostname: hostname.slice(0, MAX_NAME).toWellFormed(),
    ...(resources && {
      resources: {
        ...resources,
        nanoCpus: BigInt(clampCount(resources.nanoCpus)),
        memoryBytes: BigInt(clampCount(resources.memoryBytes)),
        generic: resources.generic.filter(isValidResource),
      },
    }),
  };
}

const isValidPort = ({ protocol, publishMode, publishedPort, targetPort }: PortConfig): boolean =>
  protocol in PortConfig_Protocol &&
  publishMode in PortConfig_PublishMode &&
  Math.max(publishedPort, targetPort) <= MAX_PORT;

/** Returns undefined for a state that does not exist. */
export function validTaskStatus(report: TaskStatus): TaskStatus | undefined {
  const { err, message, portStatus, state } = report;
  if (!(state in TaskState)) return undefined;
  const timestamp = validTime(report.timestamp);
  if (toBinary(TaskStatusSchema, report).length > MAX_STATUS_BYTES) {
    return create(TaskStatusSchema, {
      state,
      timestamp,
      message: message.slice(0, MAX_TEXT),
      err: err.slice(0, MAX_TEXT),
    });
  }
  return {
    ...report,
    timestamp,
    startedAt: validTime(report.startedAt),
    portStatus: portStatus && { ...portStatus, ports: portStatus.ports.filter(isValidPort) },
  };
}

/** Drops the lines that a node attributes to another node's task. */
export function validLogMessages(messages: readonly LogMessage[], nodeId: string, view: Reader): LogMessage[] {
  if (messages.some((message) => message.context?.nodeId !== nodeId)) {
    throw new GrpcError(status.PERMISSION_DENIED, "nodes may only publish messages that they own");
  }
  return messages
    .filter(({ context }) => (view.get("task", context?.taskId ?? "")?.nodeId ?? nodeId) === nodeId)
    .map((message) =>
      validTime(message.timestamp) === message.timestamp ? message : { ...message, timestamp: undefined },
    );
}

export const validBlockedPaths = (paths: readonly BlockedPath[]): BlockedPath[] =>
  paths.slice(0, MAX_PATHS).filter((path) => toBinary(BlockedPathSchema, path).length <= MAX_PATH_BYTES);

/** Returns undefined if the report is too large to store. */
export function validHoldings(networks: HeldNetwork[]): HeldNetwork[] | undefined {
  if (toBinary(HoldingsSchema, create(HoldingsSchema, { networks })).length > MAX_HOLDINGS_BYTES) return undefined;
  return networks.map((network) => ({
    ...network,
    subnets: network.subnets.filter((subnet) => parseIpv4Subnet(subnet)),
    addresses: network.addresses.filter(({ address }) => parseIp(plainIp(address))),
  }));
}

export function checkAttachmentRequest(containerId: string, addresses: readonly string[]): void {
  if (
    addresses.length > MAX_ATTACHMENT_ADDRESSES ||
    [containerId, ...addresses].some(({ length }) => length > MAX_NAME)
  ) {
    throw new GrpcError(status.INVALID_ARGUMENT, "the attachment request is too large");
  }
}

/**
 * Verifies the proofs, and keeps one copy for each name. The result is in a stable order, and small enough for the
 * node's object: tombstones are dropped first.
 */
export function validCopies(copies: readonly CopyReport[], view: Reader): VolumeCopy[] {
  const names = new Set<string>();
  const countsById = new Map<string, number>();
  return copies
    .toSorted((a, b) => Number(a.tombstone) - Number(b.tombstone) || (a.name < b.name ? -1 : 1))
    .slice(0, MAX_COPIES)
    .flatMap((copy) => {
      const { name, dataId, generation, tombstone, sealed } = copy;
      const unproven = !isProven(copy, view);
      const count = countsById.get(dataId) ?? 0;
      if (names.has(name) || count >= MAX_COPIES_PER_ID) return [];
      if (generation < 1 || (unproven && generation > MAX_UNPROVEN_GENERATION)) return [];
      names.add(name);
      countsById.set(dataId, count + 1);
      return create(VolumeCopySchema, { name, dataId, generation, tombstone, sealed, unproven });
    });
}

/**
 * Drops malformed transfers, and clears a peer that does not support transfers. Such a peer would never end the
 * transfer, so its volumes would be held forever.
 */
export function validTransfers(transfers: readonly UnfinishedTransfer[], view: Reader): UnfinishedTransfer[] {
  return transfers
    .slice(0, MAX_TRANSFERS)
    .filter((transfer) => JSON.stringify(transfer).length <= MAX_TRANSFER_BYTES && isWellNamed(transfer))
    .map((transfer) => {
      const peer = view.get("node", transfer.peerNodeId);
      const isPossible = !peer?.description || isGone(peer) || reportsCopies(peer) || hasFeature(peer, "volume-move");
      return isPossible ? transfer : { ...transfer, peerNodeId: "" };
    });
}

/** Whether the transfer's ID and volume names are valid. Otherwise the peer would refuse to end it. */
const isWellNamed = ({ id, volumes }: UnfinishedTransfer): boolean =>
  [id, ...volumes].every((name) => /^[a-zA-Z0-9][\w.-]{0,254}$/.test(name));

export const validPass = ({ state, bytes, elapsedMs, error }: PassStatus): PassStatus => ({
  state,
  bytes: clampCount(bytes),
  elapsedMs: clampCount(elapsedMs),
  ...(error && { error: error.slice(0, MAX_TEXT) }),
});
