/**
 * Persists the network state as one JSON file per network and per sandbox, each replaced atomically. Data that must
 * survive a power loss (networks, cluster membership) is fsynced. Address leases are not stored separately; they are
 * derived from the endpoints.
 */
import { hash } from "node:crypto";
import { mkdirSync, readdirSync, rmSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import * as z from "zod";
import { DurableFiles } from "../base/storage/durable-files.ts";
import { readFileIfAny, replaceFile, TEMPORARY_SUFFIX, writeFileAtomic } from "../base/storage/file.ts";
import { parseDocument } from "../base/storage/storage-versions.ts";
import { type Logger, nullLogger } from "../base/log.ts";
import type { NodeRemoval } from "../base/net/removed-node.ts";
import type { StackEntry, StackTable } from "../base/net/stack-names.ts";
import { type UnreadableRecord, unreadableRecord } from "../base/storage/unreadable-records.ts";
import type { NetworkState, SandboxState } from "./state.ts";
import type { ClusterNetworking, NetworkSpec, WireguardHost } from "./types.ts";

const protocol = z.enum(["tcp", "udp", "sctp"]);
const strings = z.record(z.string(), z.string());

/** Loose objects preserve fields written by a later version, and write them back. */
const pool = z.looseObject({
  subnet: z.string(),
  ipRange: z.string().optional(),
  gateway: z.string().optional(),
  auxAddresses: strings.optional(),
});

const network = z.looseObject({
  spec: z.looseObject({
    id: z.string(),
    name: z.string(),
    driver: z.enum(["bridge", "host", "null", "overlay", "macvlan", "ipvlan"]),
    scope: z.enum(["local", "swarm"]),
    created: z.string(),
    enableIPv4: z.boolean(),
    enableIPv6: z.boolean(),
    internal: z.boolean(),
    attachable: z.boolean(),
    ingress: z.boolean(),
    configOnly: z.boolean(),
    configFrom: z.string(),
    ipam: z.looseObject({ driver: z.string(), options: strings.nullable(), config: z.array(pool) }),
    options: strings,
    labels: strings,
  }),
  userSubnets: z.boolean(),
  bridgeByUser: z.boolean(),
  lbAddress: z.string().optional(),
  addressSettings: z
    .looseObject({ pools: z.array(pool), blocks: z.array(z.object({ base: z.string(), size: z.number() })) })
    .optional(),
  formerAddresses: z.array(z.string()).optional(),
});

const service = z.object({
  id: z.string(),
  name: z.string(),
  vip: z.string(),
  aliases: z.array(z.string()),
  ingressPorts: z.array(
    z.object({
      name: z.string(),
      protocol,
      targetPort: z.number(),
      publishedPort: z.number(),
      bound: z.array(z.string()).optional(),
      local: z.boolean().optional(),
      proxy: z.boolean().optional(),
    }),
  ),
  masquerade: z.boolean().optional(),
  localAddresses: z.array(z.string()).optional(),
  balance: z.enum(["local", "client"]).optional().catch(undefined),
  generation: z.object({ createdAt: z.number(), isFinal: z.boolean() }).optional(),
});

const published = z.object({
  protocol,
  containerPort: z.number(),
  hostIp: z.string(),
  hostPort: z.number(),
});

const sandbox = z.object({
  id: z.string(),
  kind: z.enum(["container", "lb", "ingress"]),
  request: z.object({
    id: z.string(),
    mode: z.enum(["private", "host"]),
    hostname: z.string(),
    domainname: z.string(),
    dns: z.object({ servers: z.array(z.string()), search: z.array(z.string()), options: z.array(z.string()) }),
    extraHosts: z.array(z.string()),
    ports: z.array(
      z.object({
        protocol,
        containerPort: z.number(),
        hostIp: z.string(),
        hostPort: z.number(),
        hostPortEnd: z.number(),
      }),
    ),
    sysctls: strings.optional(),
  }),
  path: z.string().optional(),
  activity: z.enum(["active", "draining", "inactive"]),
  isStarting: z.literal(true).optional(),
  endpoints: z.array(
    z.object({
      id: z.string(),
      networkId: z.string(),
      name: z.string(),
      aliases: z.array(z.string()),
      links: z.array(z.object({ alias: z.string(), name: z.string() })).optional(),
      ifName: z.string(),
      outerName: z.string(),
      mac: z.string(),
      ipv4: z.string(),
      ipv6: z.string(),
      service: service.optional(),
      gatewayPriority: z.number().optional(),
      sysctls: strings.optional(),
      role: z.enum(["user", "gateway", "lb"]),
    }),
  ),
  ports: z.array(published),
  resolver: z.object({ udp: z.number(), tcp: z.number() }).optional(),
  keepsLoopback6: z.boolean().optional(),
  handedOver: z.boolean().optional(),
  policy: z
    .object({
      workload: z.union([
        z.object({ kind: z.literal("service"), name: z.string(), stack: z.string() }),
        z.object({ kind: z.literal("container"), name: z.string() }),
      ]),
      labels: strings,
      stackServices: z.array(z.object({ name: z.string(), aliases: z.array(z.string()) })).optional(),
    })
    .optional(),
});

const learnedAddresses = z.array(
  z.object({
    service: z.string(),
    name: z.string(),
    address: z.union([z.ipv4(), z.ipv6()]),
    ttl: z.number().optional(),
    tasks: z.array(z.string()).readonly().optional(),
  }),
);

const cluster = z.object({
  bindAddress: z.string(),
  advertiseAddress: z.string(),
  dataPathAddress: z.string(),
  dataPathPort: z.number(),
  isBehindNat: z.boolean().optional(),
});

const forwarding = z.object({ isDenialPolicy: z.boolean() });

const wireguardHosts = z.array(
  z.object({
    publicKey: z.string(),
    port: z.number(),
    address: z.string(),
    seen: z.string(),
    lanAddress: z.string().optional(),
    seenPort: z.number().optional(),
    gossipAddress: z.string().optional(),
    isManager: z.boolean().optional(),
    relay: z.string().optional(),
  }),
);

/** `relay` is the public key of the manager through which this host reaches it. */
export type StoredWireguardHost = WireguardHost & { readonly relay?: string | undefined };

const removedNodes = z.array(z.object({ nodeId: z.string(), addr: z.string(), expiresAt: z.number() }));

const stack = z.object({
  name: z.string(),
  services: z.array(
    z.object({
      id: z.string(),
      name: z.string(),
      networks: z.array(z.object({ id: z.string(), aliases: z.array(z.string()) })),
      isRemoved: z.boolean(),
    }),
  ),
});

const records = z.array(
  z.object({
    table: z.string(),
    key: z.string(),
    value: z.base64(),
    owner: z.string(),
    ownerAddress: z.string(),
  }),
);

/** The last received version of a gossip record. */
export type CachedRecord = z.infer<typeof records>[number];

/** Sanitizes an ID for use as a file name, to prevent path traversal. */
const fileOf = (id: string) => `${id.replaceAll(/[^\w.-]/g, "_")}.json`;

/** The networks in the state directory of a daemon that does not run. */
export const storedNetworks = (dir: string): NetworkSpec[] =>
  new NetworkStore(dir, nullLogger).networks().map(({ spec }) => spec);

export class NetworkStore {
  readonly #networks: string;
  readonly #sandboxes: string;
  readonly #records: string;
  readonly #stacks: string;
  readonly #cluster: string;
  readonly #forwarding: string;
  readonly #wireguard: string;
  readonly #removedNodes: string;
  readonly #learned: string;
  readonly #log: Logger;
  readonly #files = new DurableFiles();
  readonly #unread = new Map<string, UnreadableRecord>();

  constructor(dir: string, log: Logger) {
    this.#networks = join(dir, "networks");
    this.#sandboxes = join(dir, "sandboxes");
    this.#records = join(dir, "records");
    this.#stacks = join(dir, "stacks");
    this.#cluster = join(dir, "cluster.json");
    this.#forwarding = join(dir, "forwarding.json");
    this.#wireguard = join(dir, "wireguard.json");
    this.#removedNodes = join(dir, "removed-nodes.json");
    this.#learned = join(dir, "learned-addresses.json");
    this.#log = log;
    mkdirSync(this.#networks, { recursive: true, mode: 0o700 });
    mkdirSync(this.#sandboxes, { recursive: true, mode: 0o700 });
    mkdirSync(this.#records, { recursive: true, mode: 0o700 });
    mkdirSync(this.#stacks, { recursive: true, mode: 0o700 });
    // A daemon that was killed during a write leaves a temporary file.
    for (const parent of [dir, this.#records, this.#stacks]) {
      for (const file of readdirSync(parent)) if (file.endsWith(TEMPORARY_SUFFIX)) this.#forget(join(parent, file));
    }
  }

  saveNetwork(state: NetworkState): Promise<void> {
    return this.#files.write(join(this.#networks, fileOf(state.spec.id)), JSON.stringify(state));
  }

  deleteNetwork(id: string): void {
    const path = join(this.#networks, fileOf(id));
    this.#files.cancel(path);
    rmSync(path, { force: true });
  }

  /** Does not fsync, because sandboxes do not survive a reboot. */
  saveSandbox(state: SandboxState): void {
    replaceFile(this.sandboxFile(state.id), JSON.stringify(state));
  }

  deleteSandbox(id: string): void {
    this.#forget(this.sandboxFile(id));
  }

  sandboxFile(id: string): string {
    return join(this.#sandboxes, fileOf(id));
  }

  /** Returns this node's swarm membership, or undefined if it was not in a swarm. */
  cluster(): ClusterNetworking | undefined {
    return this.#parse(this.#cluster, cluster);
  }

  saveCluster(place: ClusterNetworking | undefined): void {
    if (place) writeFileAtomic(this.#cluster, JSON.stringify(place));
    else rmSync(this.#cluster, { force: true });
  }

  /** Returns what `host-rules/final-denial.ts` has decided. */
  forwarding(): z.infer<typeof forwarding> | undefined {
    return this.#parse(this.#forwarding, forwarding);
  }

  saveForwarding(decision: z.infer<typeof forwarding>): void {
    writeFileAtomic(this.#forwarding, JSON.stringify(decision));
  }

  /** Returns the WireGuard hosts and keys that the managers last sent. */
  wireguardHosts(): StoredWireguardHost[] | undefined {
    return this.#parse(this.#wireguard, wireguardHosts);
  }

  saveWireguardHosts(hosts: readonly StoredWireguardHost[] | undefined): void {
    if (hosts) replaceFile(this.#wireguard, JSON.stringify(hosts));
    else rmSync(this.#wireguard, { force: true });
  }

  removedNodes(): NodeRemoval[] {
    return this.#parse(this.#removedNodes, removedNodes) ?? [];
  }

  saveRemovedNodes(removals: readonly NodeRemoval[]): void {
    if (removals.length > 0) writeFileAtomic(this.#removedNodes, JSON.stringify(removals));
    else rmSync(this.#removedNodes, { force: true });
  }

  /** Returns the services of the tasks' stacks, as the managers last sent them. */
  stacks(): StackTable {
    return new Map(this.#read("stack", this.#stacks, stack).map(({ name, services }) => [name, services]));
  }

  /** Does not fsync, like `saveSandbox`. The name is any label value, so the file is named by its hash. */
  saveStack(name: string, services: readonly StackEntry[] | undefined): void {
    const path = join(this.#stacks, fileOf(hash("sha256", name)));
    if (services) replaceFile(path, JSON.stringify({ name, services }));
    else this.#forget(path);
  }

  /** Returns the addresses of the DNS names that egress rules allow. */
  learnedAddresses(): z.infer<typeof learnedAddresses> {
    return this.#parse(this.#learned, learnedAddresses) ?? [];
  }

  saveLearnedAddresses(learned: Readonly<z.infer<typeof learnedAddresses>>): void {
    if (learned.length > 0) replaceFile(this.#learned, JSON.stringify(learned));
    else rmSync(this.#learned, { force: true });
  }

  /**
   * Caches a network's gossip records for the time between a restart and the first sync. Losing them is otherwise
   * harmless.
   */
  saveRecords(networkId: string, kept: readonly CachedRecord[]): void {
    replaceFile(join(this.#records, fileOf(networkId)), JSON.stringify(kept));
  }

  records(networkId: string): CachedRecord[] {
    return this.#parse(join(this.#records, fileOf(networkId)), records) ?? [];
  }

  deleteRecords(networkId: string): void {
    this.#forget(join(this.#records, fileOf(networkId)));
  }

  networks(): NetworkState[] {
    return this.#read("network", this.#networks, network);
  }

  /** Returns the networks whose files are unreadable. Their names, IDs and subnets stay reserved. */
  unread(): UnreadableRecord[] {
    return [...this.#unread.values()];
  }

  sandboxes(): SandboxState[] {
    // Remove files that a power loss truncated, and temporary files that a crash left.
    for (const file of readdirSync(this.#sandboxes)) {
      const path = join(this.#sandboxes, file);
      if (file.endsWith(TEMPORARY_SUFFIX) || statSync(path, { throwIfNoEntry: false })?.size === 0) this.#forget(path);
    }
    return this.#read<SandboxState>("sandbox", this.#sandboxes, sandbox);
  }

  /** Deletes a file on a best-effort basis. A leftover is meaningless after a reboot, and is found again until then. */
  #forget(path: string): void {
    try {
      rmSync(path, { force: true });
    } catch (error) {
      this.#log.warn("failed to remove an obsolete state file; this is harmless", { path, error });
    }
  }

  #read<T>(kind: "network" | "sandbox" | "stack", dir: string, schema: z.ZodType<T>): T[] {
    return readdirSync(dir)
      .filter((file) => file.endsWith(".json"))
      .flatMap((file) => {
        const path = join(dir, file);
        const found = this.#parse(path, schema, (text, error) => {
          // Sandboxes do not survive a reboot, so only networks are reported.
          if (kind === "network")
            this.#unread.set(path, unreadableRecord(kind, basename(file, ".json"), path, text, error));
        });
        return found ?? [];
      });
  }

  /** Parses a file. An invalid one is logged, skipped and left in place. */
  #parse<T>(
    path: string,
    schema: z.ZodType<T>,
    failed: (text: string | undefined, error: unknown) => void = () => {},
  ): T | undefined {
    let text: string | undefined;
    try {
      text = readFileIfAny(path);
      return text === undefined ? undefined : schema.parse(parseDocument("network", text));
    } catch (error) {
      this.#log.error("skipping an unreadable network state file", { file: path, error });
      failed(text, error);
      return undefined;
    }
  }
}
