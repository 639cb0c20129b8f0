/** networkdb's messages as plain values. Decoding checks all bounds, so that later code can trust them. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  BulkSyncMessageSchema,
  CompoundMessageSchema,
  GossipMessageSchema,
  MembershipEventType,
  MessageType,
  NetworkEventSchema,
  NetworkPushPullSchema,
  NodeEventSchema,
  TableEventSchema,
  TableEventType,
} from "#proto/docker/networkdb/networkdb_pb.js";

export interface NodeMessage {
  readonly kind: "node";
  readonly type: "join" | "leave";
  readonly ltime: bigint;
  readonly node: string;
}

export interface NetworkMessage {
  readonly kind: "network";
  readonly type: "join" | "leave";
  readonly ltime: bigint;
  readonly node: string;
  readonly networkId: string;
}

export interface Attachment {
  readonly networkId: string;
  readonly ltime: bigint;
  readonly node: string;
  readonly leaving: boolean;
}

export interface PushPullMessage {
  readonly kind: "pushPull";
  readonly ltime: bigint;
  readonly node: string;
  readonly networks: readonly Attachment[];
}

export interface BulkSync {
  readonly kind: "bulkSync";
  readonly ltime: bigint;
  /** Requests a response. */
  readonly unsolicited: boolean;
  readonly node: string;
  readonly networks: readonly string[];
  /** Skein extension: sync only entries owned by the two nodes. Docker nodes ignore it and send everything. */
  readonly ownOnly: boolean;
  /**
   * Skein extension: digests of the networks to compare, usually empty. Absent if the sender does not support digests.
   */
  readonly digests?: ReadonlyMap<string, number>;
  /** The events, as an encoded compound message. */
  readonly payload: Uint8Array;
}

export interface Compound {
  readonly kind: "compound";
  readonly messages: readonly Uint8Array[];
}

/** Skein extension: a message to a single node. It is never sent to Docker nodes. */
export interface DirectMessage {
  readonly kind: "direct";
  readonly node: string;
  readonly payload: Uint8Array;
}

export interface TableMessage {
  readonly kind: "table";
  readonly type: "create" | "update" | "delete";
  readonly ltime: bigint;
  readonly owner: string;
  readonly networkId: string;
  readonly table: string;
  readonly key: string;
  readonly value: Uint8Array;
  /** The remaining lifetime of a tombstone, in seconds. */
  readonly residualReap: number;
}

export type DbMessage =
  NodeMessage | NetworkMessage | TableMessage | PushPullMessage | BulkSync | Compound | DirectMessage;

const tableType = {
  create: TableEventType.CREATE,
  update: TableEventType.UPDATE,
  delete: TableEventType.DELETE,
} as const;

export function encodeDb(message: DbMessage): Uint8Array {
  switch (message.kind) {
    case "node":
      return wrap(
        MessageType.NODE_EVENT,
        toBinary(
          NodeEventSchema,
          create(NodeEventSchema, {
            type: membershipType[message.type],
            lTime: message.ltime,
            nodeName: message.node,
          }),
        ),
      );
    case "network":
      return wrap(
        MessageType.NETWORK_EVENT,
        toBinary(
          NetworkEventSchema,
          create(NetworkEventSchema, {
            type: membershipType[message.type],
            lTime: message.ltime,
            nodeName: message.node,
            networkId: message.networkId,
          }),
        ),
      );
    case "table":
      return wrap(
        MessageType.TABLE_EVENT,
        toBinary(
          TableEventSchema,
          create(TableEventSchema, {
            type: tableType[message.type],
            lTime: message.ltime,
            nodeName: message.owner,
            networkId: message.networkId,
            tableName: message.table,
            key: message.key,
            value: message.value,
            residualReapTime: message.residualReap,
          }),
        ),
      );
    case "pushPull":
      return wrap(
        MessageType.PUSH_PULL,
        toBinary(
          NetworkPushPullSchema,
          create(NetworkPushPullSchema, {
            lTime: message.ltime,
            nodeName: message.node,
            networks: message.networks.map((entry) => ({
              networkId: entry.networkId,
              lTime: entry.ltime,
              nodeName: entry.node,
              leaving: entry.leaving,
            })),
          }),
        ),
      );
    case "bulkSync":
      return wrap(
        MessageType.BULK_SYNC,
        toBinary(
          BulkSyncMessageSchema,
          create(BulkSyncMessageSchema, {
            lTime: message.ltime,
            unsolicited: message.unsolicited,
            nodeName: message.node,
            networks: [...message.networks],
            ownOnly: message.ownOnly,
            ...(message.digests && { digests: { networks: Object.fromEntries(message.digests) } }),
            payload: message.payload,
          }),
        ),
      );
    case "compound":
      return wrap(
        MessageType.COMPOUND,
        toBinary(
          CompoundMessageSchema,
          create(CompoundMessageSchema, { messages: message.messages.map((payload) => ({ payload })) }),
        ),
      );
    case "direct":
      return wrap(MessageType.DIRECT, Buffer.concat([Buffer.from(`${message.node}/`), message.payload]));
  }
}

/** Throws when malformed or out of bounds. */
export function decodeDb(bytes: Uint8Array): DbMessage {
  const { type, data } = fromBinary(GossipMessageSchema, bytes);
  switch (type) {
    case MessageType.NODE_EVENT: {
      const event = fromBinary(NodeEventSchema, data);
      return { kind: "node", type: membershipOf(event.type), ltime: event.lTime, node: id(event.nodeName) };
    }
    case MessageType.NETWORK_EVENT: {
      const event = fromBinary(NetworkEventSchema, data);
      return {
        kind: "network",
        type: membershipOf(event.type),
        ltime: event.lTime,
        node: id(event.nodeName),
        networkId: id(event.networkId),
      };
    }
    case MessageType.TABLE_EVENT: {
      const event = fromBinary(TableEventSchema, data);
      if (event.value.length > MAX_VALUE) throw new RangeError("networkdb: value too large");
      return {
        kind: "table",
        type: tableTypeOf(event.type),
        ltime: event.lTime,
        owner: id(event.nodeName),
        networkId: id(event.networkId),
        table: id(event.tableName),
        key: id(event.key),
        // Copy the bytes: a view would retain the whole packet or bulk sync buffer.
        value: Uint8Array.from(event.value),
        residualReap: Math.max(0, event.residualReapTime),
      };
    }
    case MessageType.PUSH_PULL: {
      const state = fromBinary(NetworkPushPullSchema, data);
      return {
        kind: "pushPull",
        ltime: state.lTime,
        node: id(state.nodeName),
        networks: state.networks.map((entry) => ({
          networkId: id(entry.networkId),
          ltime: entry.lTime,
          node: id(entry.nodeName),
          leaving: entry.leaving,
        })),
      };
    }
    case MessageType.BULK_SYNC: {
      const sync = fromBinary(BulkSyncMessageSchema, data);
      return {
        kind: "bulkSync",
        ltime: sync.lTime,
        unsolicited: sync.unsolicited,
        node: id(sync.nodeName),
        networks: sync.networks.map(id),
        ownOnly: sync.ownOnly,
        ...(sync.digests && {
          digests: new Map(Object.entries(sync.digests.networks).map(([network, digest]) => [id(network), digest])),
        }),
        payload: sync.payload,
      };
    }
    case MessageType.COMPOUND:
      return {
        kind: "compound",
        messages: fromBinary(CompoundMessageSchema, data).messages.map((message) => message.payload),
      };
    case MessageType.DIRECT: {
      const end = data.indexOf(SLASH);
      const node = Buffer.from(data.subarray(0, Math.max(0, end))).toString("utf8");
      return { kind: "direct", node: id(node), payload: Uint8Array.from(data.subarray(end + 1)) };
    }
    default:
      throw new RangeError(`networkdb: unknown message type ${type}`);
  }
}

const SLASH = 0x2f;
const MAX_ID = 256;
const MAX_VALUE = 64 << 10;

/**
 * Names, IDs and keys must be non-empty and of limited length. Docker indexes entries by path, so they must not contain
 * a slash.
 */
export function isId(text: string): boolean {
  return text.length > 0 && text.length <= MAX_ID && !text.includes("/");
}

function id(text: string): string {
  if (!isId(text)) throw new RangeError("networkdb: bad name");
  return text;
}

function wrap(type: MessageType, data: Uint8Array): Uint8Array {
  return toBinary(GossipMessageSchema, create(GossipMessageSchema, { type, data }));
}

const membershipType = { join: MembershipEventType.JOIN, leave: MembershipEventType.LEAVE } as const;
function membershipOf(type: MembershipEventType): "join" | "leave" {
  if (type === MembershipEventType.JOIN) return "join";
  if (type === MembershipEventType.LEAVE) return "leave";
  throw new RangeError("networkdb: bad membership event");
}

function tableTypeOf(type: TableEventType): TableMessage["type"] {
  switch (type) {
    case TableEventType.CREATE:
      return "create";
    case TableEventType.UPDATE:
      return "update";
    case TableEventType.DELETE:
      return "delete";
    default:
      throw new RangeError("networkdb: bad table event");
  }
}
