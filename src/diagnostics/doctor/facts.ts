/**
 * The facts that `skein doctor` collects. Every check is a pure function of these facts. `NodeFacts` is the JSON of
 * `GET /skein/v1/doctor/facts`.
 */
import * as z from "zod";
import type {
  Cluster,
  Network,
  Node,
  Service,
  Task,
  VolumeMove,
  VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import type { ProbeChannel } from "../../base/net/port-probe.ts";
import type { NodeFailure } from "../../engine/swarm/node-query.ts";
import { nestedVolumeList, writtenAnonymousVolume } from "../../swarm/calls/check-calls.ts";
import type { HttpsStatus } from "../../swarm/https/types.ts";
import type { FindingSubject } from "../health/findings.ts";
import type { CheckName, Finding } from "../health/types.ts";
import type { DoctorReport } from "./types.ts";

export const checkTitles = {
  nodes: "Nodes",
  quorum: "Quorum",
  "manager-port": "Manager port",
  gossip: "Gossip port",
  "data-path": "Data path",
  mtu: "MTU",
  forwarding: "Forwarding",
  dns: "DNS",
  certificates: "Certificates",
  clocks: "Clocks",
  disks: "Disks",
  versions: "Versions",
  services: "Services",
  listeners: "Published ports",
  volumes: "Volumes",
  kernel: "Kernel",
  packages: "Packages",
  host: "Host state",
} as const satisfies Record<CheckName, string>;

export const checkNames = Object.keys(checkTitles) as CheckName[];

const tcpResult = z.enum(["accepted", "refused", "nothing"]);

/** Milliseconds since the epoch, limited to values that a `Date` can hold. */
const time = z.number().min(-1e15).max(1e15);

const counters = z.record(z.string(), z.number());

const hostFacts = z.object({
  kernel: z.string(),
  /** The Linux distribution, which determines the installation advice in remedies. */
  distribution: z.object({ ids: z.array(z.string()), isContainer: z.boolean() }),
  /** Maps each kernel feature to the reason why it is missing, or to "". Absent if the kernel could not be probed. */
  features: z.record(z.string(), z.string()).optional(),
  /** Maps each required package to the reason why it cannot be used, or to "". */
  packages: z.record(z.string(), z.string()),
});

/** These names become part of a command. */
const nftName = z.string().regex(/^[\w./-]+$/);

const firewall = z.union([
  z.object({ kind: z.enum(["ufw", "firewalld", "iptables"]) }),
  z.object({ kind: z.literal("nftables"), family: nftName, table: nftName, chain: nftName }),
]);

export const nodeFacts = z.object({
  version: z.string(),
  /** The node's wall clock when the request arrived and when the response left. */
  receivedAt: time,
  sentAt: time,
  host: hostFacts,
  isManager: z.boolean(),
  /** The advertised address; "" outside a swarm. */
  address: z.string(),
  dataPathAddress: z.string().optional(),
  /** The firewalls that filter the host's input. */
  firewalls: z.array(firewall).optional().catch(undefined),
  certificate: z.object({ notBefore: time, notAfter: time }).optional(),
  problems: z.array(
    z.object({
      code: z.string().catch("unknown"),
      check: z.enum(checkNames).catch("host"),
      level: z.enum(["bad", "warn", "info"]).catch("warn"),
      text: z.string(),
      remedy: z.string(),
    }),
  ),
  disks: z.array(z.object({ path: z.string(), free: z.number(), total: z.number(), consumers: z.string().optional() })),
  /** The old copies that volume moves and restores left behind. `bytes` is absent while they are being measured. */
  oldCopies: z.object({ count: z.number(), bytes: z.number().optional() }).optional(),
  nestedVolumes: nestedVolumeList.optional(),
  anonymousVolumes: z.array(writtenAnonymousVolume).optional(),
  managers: z.array(z.object({ nodeId: z.string(), addr: z.string(), tcp: tcpResult })),
  /** On a worker, the address at which it reached the manager that it has a session with. */
  sessionAddr: z.string().optional(),
  gossip: z.object({
    members: z.number(),
    peers: z.array(
      z.object({ address: z.string(), tcp: tcpResult, udp: z.boolean().optional(), noRoute: z.boolean().optional() }),
    ),
  }),
  dataPaths: z.object({
    total: z.number(),
    paths: z.array(
      z.object({
        host: z.string(),
        nodeAddress: z.string(),
        network: z.string(),
        encryption: z.string(),
        state: z.enum(["ok", "blocked", "unknown"]).catch("unknown"),
        blocked: z.string().optional(),
        mtu: z.number(),
        largest: z.number().optional(),
        loss: z.object({ sent: z.number(), lost: z.number() }).optional(),
        tcp: z.object({ state: z.string(), here: counters, there: counters }).optional(),
      }),
    ),
  }),
  forwarding: z
    .object({
      isOff: z.boolean(),
      unseen: z.array(z.number()).optional(),
      probes: z.array(
        z.object({
          port: z.number(),
          from: z.string(),
          passed: z.boolean(),
          drop: z.object({ table: z.string(), chain: z.string(), rule: z.string() }).optional(),
          translation: z
            .object({ table: z.string(), chain: z.string(), rule: z.string(), from: z.string(), to: z.string() })
            .optional(),
          detour: z.object({ address: z.string(), device: z.string() }).optional(),
          isRestricted: z.boolean().optional(),
          untraced: z.array(z.string()).optional(),
        }),
      ),
    })
    .optional(),
  resolvers: z.object({ asked: z.number(), silent: z.array(z.string()) }).optional(),
  listeners: z.object({
    published: z.number(),
    /**
     * Published ports without a listener, in one entry per container and protocol. Each entry's lists are truncated.
     */
    failing: z.array(
      z.object({
        container: z.string(),
        service: z.object({ id: z.string(), name: z.string() }).optional(),
        protocol: z.string(),
        /** Some of the container's other published ports have a listener. */
        isPartial: z.boolean(),
        unserved: z.array(z.object({ published: z.number(), target: z.number() })),
        sockets: z.array(z.object({ address: z.string(), port: z.number() })),
      }),
    ),
  }),
});

export type HostRequirements = z.infer<typeof hostFacts>;
export type NodeFacts = z.infer<typeof nodeFacts>;

/** A node that returned its facts. */
export interface CheckedNode {
  readonly subject: FindingSubject;
  readonly facts: NodeFacts;
  /** The asking host's wall clock before the request and after the response. */
  readonly askedAt: number;
  readonly answeredAt: number;
}

/** A ready node that gave no facts. */
export interface UncheckedNode {
  readonly subject: FindingSubject;
  readonly reason: NodeFailure["reason"];
  readonly message: string;
}

/** A port on which a node's direct probes did not reach another node. */
export interface BlockedPort {
  readonly from: FindingSubject;
  readonly to: FindingSubject;
  /** Their advertised addresses. */
  readonly source: string;
  readonly address: string;
  readonly channel: ProbeChannel;
}

/** The swarm's state, read from the store of a manager with quorum. */
export interface SwarmFacts {
  readonly nodes: readonly Node[];
  readonly services: readonly Service[];
  readonly tasks: readonly Task[];
  readonly networks: readonly Network[];
  readonly moves?: readonly VolumeMove[];
  readonly pins?: readonly VolumePin[];
  readonly schemaVersion: number;
  readonly blacklistedCertificates?: Cluster["blacklistedCertificates"];
  readonly undeliveredAlerts?: readonly Finding[];
  readonly https?: HttpsStatus;
  readonly siteErrors?: readonly Finding[];
  readonly rootExpiresAt: number | undefined;
  /** The validity of the certificates that the managers issued last, by node. */
  readonly certificates: ReadonlyMap<string, { readonly notBefore: number; readonly notAfter: number }>;
}

export interface DoctorFacts extends Pick<DoctorReport, "scope" | "host" | "at"> {
  readonly dataPathPort: number;
  readonly checked: readonly CheckedNode[];
  readonly unchecked: readonly UncheckedNode[];
  readonly blockedPorts?: readonly BlockedPort[];
  readonly swarm?: SwarmFacts | undefined;
  /** Present on managers only. `error` is set if the manager has no quorum. `warnings` come from its store. */
  readonly manager?: { readonly error?: string; readonly warnings: readonly string[] } | undefined;
}
