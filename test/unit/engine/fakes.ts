/** An in-memory host: a runtime whose processes the test controls, and a network controller that records its calls. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { Emitter } from "../../../src/base/async.ts";
import { notFound, notImplemented, SkeinError } from "../../../src/base/errors.ts";
import { Histogram } from "../../../src/base/collections/histogram.ts";
import { hexId } from "../../../src/base/id.ts";
import { nullLogger } from "../../../src/base/log.ts";
import type { Buildkit } from "../../../src/builder/buildkit/buildkit.ts";
import type { Builder } from "../../../src/builder/types.ts";
import { createEngine } from "../../../src/engine/engine.ts";
import { containerConfig, hostConfig, networkingConfig } from "../../../src/engine/request-schemas.ts";
import type { ContainerCreate } from "../../../src/engine/types.ts";
import type { Endpoint, NetworkController, NetworkEvent, NetworkSpec, Sandbox } from "../../../src/network/types.ts";
import type {
  ContainerSpec,
  ExecSpec,
  ExitStatus,
  Image,
  OutputChunk,
  Runtime,
  StartedProcess,
} from "../../../src/runtime/types.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";
import { flushAtOnce } from "../../support/disks.ts";
import { createDiagnostics, type Diagnostics } from "../../../src/diagnostics/diagnostics.ts";

export class FakeProcess implements StartedProcess {
  static nextPid = 1000;
  readonly pid = FakeProcess.nextPid++;
  readonly input = new PassThrough();
  inputClosed = false;
  readonly #output = new Emitter<OutputChunk>();
  readonly #exit = Promise.withResolvers<ExitStatus>();
  readonly #drained = Promise.withResolvers<void>();
  readonly exit = this.#exit.promise;
  readonly io = {
    onOutput: (listener: (chunk: OutputChunk) => void) => this.#output.on(listener),
    discard: () => {},
    drained: this.#drained.promise,
    stdin: this.input,
    closeStdin: async () => {
      this.inputClosed = true;
    },
  };

  say(text: string, stream: "stdout" | "stderr" = "stdout", at = 1_700_000_000_000): void {
    this.#output.emit({ stream, data: Buffer.from(text), at });
  }

  killChild = () => {};
  readonly onOomKill = (listener: () => void) => {
    this.killChild = listener;
  };

  /** Exits with output left in its pipes, until `end`. */
  exitUndrained(exitCode: number): void {
    this.#exit.resolve({ exitCode, exitedAt: "2024-01-01T00:00:00Z", oomKilled: false });
  }

  end(exitCode: number, oomKilled = false, exitedAt = "2024-01-01T00:00:00Z"): void {
    this.#drained.resolve();
    this.#exit.resolve({ exitCode, exitedAt, oomKilled });
  }
}

export const busybox: Image = {
  id: `sha256:${"ab".repeat(32)}`,
  references: ["docker.io/library/alpine:latest"],
  repoDigests: [],
  created: "2024-01-01T00:00:00Z",
  size: 1000,
  config: { Cmd: ["sh"], Env: ["PATH=/bin", "A=image"], Labels: { from: "image" } },
  layers: ["sha256:layer"],
  os: "linux",
  architecture: "amd64",
  history: [],
};

export class FakeRuntime implements Runtime {
  readonly check = async () => {};
  readonly ociRuntimes = [{ name: "runc", path: "/usr/bin/runc" }];
  readonly appArmor = { enabled: true, profile: "skein-default", missing: "" };
  readonly cgroupDriver = "cgroupfs";
  readonly specs = new Map<string, ContainerSpec>();
  readonly processes = new Map<string, FakeProcess>();
  readonly signals: { id: string; signal: number }[] = [];
  readonly execs: { spec: ExecSpec; process: FakeProcess }[] = [];
  readonly removed: string[] = [];
  /** The effect of a signal. By default the process exits immediately. */
  onSignal: (process: FakeProcess, signal: number) => void = (process, signal) => process.end(128 + signal);
  failStart: Error | undefined;
  onExec: (process: FakeProcess, spec: ExecSpec) => void = () => {};
  readonly images: Runtime["images"] = {
    list: async () => [busybox],
    finder: async () => (name) => (["alpine", "alpine:latest", busybox.id].includes(name) ? busybox : undefined),
    tagged: async () => undefined,
    offer: async () => undefined,
    withAllTags: async (references) => [...references],
    members: () => async () => [],
    attestations: async () => [],
    find: async (name) => (["alpine", "alpine:latest", busybox.id].includes(name) ? busybox : undefined),
    load: async () => [],
    importTar: async () => busybox.id,
    remains: async () => true,
    save: async () => {},
    tag: async () => {},
    addDigest: async () => {},
    remove: async (_name, { inUse }) => {
      const user = inUse(busybox.id);
      if (user) throw new Error(`in use by ${user}`);
      return [{ Untagged: "docker.io/library/alpine:latest" }];
    },
    prune: async (isUnwanted) =>
      isUnwanted(busybox) ? [{ image: busybox, parts: [{ Deleted: busybox.id }], bytes: busybox.size }] : [],
    pull: async () => {
      throw notImplemented("pull");
    },
    take: async () => busybox.id,
    source: async () => {
      throw notImplemented("source");
    },
    sink: async () => {
      throw notImplemented("sink");
    },
    tags: async () => [],
    resolve: async () => {
      throw notImplemented("resolve");
    },
    distribution: async () => {
      throw notImplemented("distribution");
    },
    push: async () => ({ tag: "latest", digest: busybox.id, size: 1 }),
    commit: async () => busybox.id,
    login: async () => {},
  };
  readonly layers: Runtime["layers"] = {
    work: async () => {
      throw notImplemented("layers");
    },
    has: async () => false,
    directories: async () => [],
    keep: async () => {},
    release: async () => {},
    kept: async () => [],
    collect: async () => {},
  };
  version = async () => ({
    containerd: "1",
    containerdCommit: "c",
    runtime: "runc",
    runtimeVersion: "1",
    runtimeCommit: "c",
  });
  changes = async () => [];
  async create(spec: ContainerSpec): Promise<void> {
    this.specs.set(spec.id, spec);
  }
  async start(spec: ContainerSpec): Promise<StartedProcess> {
    if (this.failStart) throw this.failStart;
    this.specs.set(spec.id, spec);
    const process = new FakeProcess();
    this.processes.set(spec.id, process);
    return process;
  }
  adopt = async (id: string): Promise<StartedProcess | undefined> => this.processes.get(id);
  expectExec(): void {}

  async exec(_id: string, spec: ExecSpec): Promise<StartedProcess> {
    const process = new FakeProcess();
    this.execs.push({ spec, process });
    setImmediate(() => this.onExec(process, spec));
    return process;
  }
  async kill(id: string, signal: number): Promise<void> {
    this.signals.push({ id, signal });
    const process = this.processes.get(id);
    if (process) this.onSignal(process, signal);
  }
  resize = async () => {};
  pause = async (id: string) => void this.paused.add(id);
  unpause = async (id: string) => void this.paused.delete(id);
  update: Runtime["update"] = async () => {};
  stats = async () => {
    throw new Error("no stats");
  };
  pids = async () => [];
  cgroupPids = async () => [];
  async remove(id: string): Promise<void> {
    this.removed.push(id);
    this.specs.delete(id);
    this.processes.delete(id);
  }
  /** Containers whose shims do not respond. */
  readonly silent = new Set<string>();
  /** Frozen containers. */
  readonly paused = new Set<string>();
  list = async () =>
    [...this.specs.keys()].map((id) => {
      const there = this.processes.has(id);
      const silent = this.silent.has(id);
      return { id, running: there && !silent, paused: this.paused.has(id), unresponsive: silent, task: there, pid: 1 };
    });
  madeFrom: Runtime["madeFrom"] = async () => [];
  async end(id: string): Promise<void> {
    this.processes.delete(id);
  }
  sweep = () => {};
  mountImage = async () => {};
  withRootfs: Runtime["withRootfs"] = async (_id, fn) => fn("/nonexistent");
  withLayers: Runtime["withLayers"] = async (_id, fn) => fn("/nonexistent");
  userOf = async () => ({ uid: 0, gid: 0 });
  writableSize = async () => 42;
  async [Symbol.asyncDispose](): Promise<void> {}
}

const network = (name: string, driver: NetworkSpec["driver"]): NetworkSpec => ({
  id: hexId(),
  name,
  driver,
  scope: "local",
  created: "2024-01-01T00:00:00Z",
  enableIPv4: true,
  enableIPv6: false,
  internal: false,
  attachable: false,
  ingress: false,
  configOnly: false,
  configFrom: "",
  ipam: { driver: "default", options: null, config: [{ subnet: "172.17.0.0/16", gateway: "172.17.0.1" }] },
  options: {},
  labels: {},
});

/** The parts of the network controller that the engine needs in tests without a kernel. */
export function fakeNetwork(): NetworkController & { readonly sandboxes: Map<string, Endpoint[]>; alive: string[] } {
  const networks = new Map<string, NetworkSpec>();
  for (const spec of [network("bridge", "bridge"), network("host", "host"), network("none", "null")]) {
    networks.set(spec.id, spec);
  }
  const sandboxes = new Map<string, Endpoint[]>();
  const box = (id: string): Sandbox | undefined =>
    sandboxes.has(id) ? { id, path: `/netns/${id.slice(0, 4)}` } : undefined;
  const fake = {
    sandboxes,
    alive: [] as string[],
    events: new Emitter<NetworkEvent>(),
    drivers: () => ["bridge" as const],
    encryption: () => [],
    checkNetwork: async (spec: NetworkSpec) => spec,
    checkPort: () => {},
    wireguard: () => undefined,
    wireguardObstacle: () => "this host's kernel has no WireGuard",
    probePorts: () => Promise.reject(new Error("not implemented")),
    updateStacks: () => {},
    isBehindNat: () => false,
    natEndpoints: () => new Map(),
    probeGossipPort: async () => "nothing" as const,
    setWireguardHosts: async () => {},
    setRemovedNodes: () => {},
    removedNodes: () => [],
    create: async (spec: NetworkSpec) => {
      networks.set(spec.id, spec);
      return spec;
    },
    remove: async (id: string) => void networks.delete(id),
    get: (id: string) => networks.get(id),
    list: () => [...networks.values()],
    unread: () => [],
    endpoints: () => [],
    peers: () => [],
    services: () => [],
    createSandbox: async ({ id }: { id: string }) => {
      sandboxes.set(id, []);
      return { id, path: `/netns/${id.slice(0, 4)}` };
    },
    removeSandbox: async (id: string) => void sandboxes.delete(id),
    sandbox: box,
    connect: async (sandboxId: string, request: { networkId: string; name: string; aliases: string[] }) => {
      const endpoint: Endpoint = {
        id: hexId(),
        networkId: request.networkId,
        sandboxId,
        name: request.name,
        aliases: request.aliases,
        ifName: "eth0",
        mac: "02:00:00:00:00:01",
        ipv4: "172.17.0.2/16",
        ipv6: "",
        gateway: "172.17.0.1",
        gateway6: "",
      };
      sandboxes.get(sandboxId)?.push(endpoint);
      return endpoint;
    },
    disconnect: async (sandboxId: string, networkId: string) => {
      sandboxes.set(
        sandboxId,
        (sandboxes.get(sandboxId) ?? []).filter((e) => e.networkId !== networkId),
      );
    },
    sandboxEndpoints: (id: string) => sandboxes.get(id) ?? [],
    publishedPorts: () => [],
    files: (id: string) => {
      if (!sandboxes.has(id)) throw notFound(`sandbox ${id} not found`);
      return { hosts: "127.0.0.1\tlocalhost\n", resolvConf: "nameserver 127.0.0.11\n" };
    },
    renameEndpoints: async (id: string, name: string) => {
      sandboxes.set(
        id,
        (sandboxes.get(id) ?? []).map((endpoint) => ({ ...endpoint, name })),
      );
    },
    flows: { follow: () => {}, read: () => {}, openConnections: async () => [], problem: () => undefined },
    enforcesPolicy: () => true,
    setPolicy: async () => {},
    handOver: () => {},
    setActivity: async () => {},
    acknowledged: async () => [],
    isSilent: () => undefined,
    closedPorts: () => [],
    busyConnections: () => 0,
    hasListener: () => false,
    hasPeers: () => false,
    sharesSlot: () => false,
    hasSubstitute: () => false,
    countTraffic: async () => {},
    traffic: () => undefined,
    restore: async (alive: ReadonlySet<string>) => void fake.alive.push(...alive),
    startCluster: async () => {},
    cluster: () => undefined,
    setKeys: async () => {},
    setManagers: () => {},
    setLoadBalancers: async () => {},
    hold: async () => new DisposableStack(),
    stopCluster: async () => {},
    reconcile: async () => [],
    paths: () => [],
    fullConnectionTables: () => [],
    obstacles: () => [],
    firewallDifferences: () => [],
    firewalls: () => [],
    missingCapabilities: () => [],
    bridgeMismatch: () => undefined,
    resolverProblem: () => undefined,
    dataPaths: {
      count: () => 0,
      blocked: () => [],
      survey: async () => ({ paths: [], total: 0 }),
      forwarding: async () => ({ probes: [], isOff: false }),
    },
    explain: () => [],
    prober: () => Promise.reject(new SkeinError("unavailable", "the fake network sends no probes")),
    view: {
      differences: async () => [],
      repairs: () => ({ total: 0, byKind: {}, recent: [] }),
      measures: () => ({
        dns: { queries: 7, forwarded: 2, failed: 1, pending: 0 },
        tables: [],
        late: 0,
        networks: 3,
        endpoints: 1,
        backends: [{ service: "web", network: "n", serving: 2, draining: 1 }],
        agreement: new Histogram(),
      }),
      gossip: () => undefined,
      encryption: () => undefined,
      refusedTunnels: () => ({ strangers: 0, elsewhere: 0, from: [] }),
      networks: async () => [],
      services: () => [],
      ports: () => [],
      gossipPorts: async () => ({ members: 0, peers: [] }),
      listeners: () => [],
      hostListeners: () => [],
      resolvers: async () => ({ asked: 0, silent: [] }),
    },
    [Symbol.asyncDispose]: async () => {},
  };
  return fake;
}

export interface TestHost extends AsyncDisposable {
  engine: Awaited<ReturnType<typeof createEngine>>;
  diagnostics: Diagnostics;
  readonly runtime: FakeRuntime;
  readonly network: ReturnType<typeof fakeNetwork>;
  readonly clock: VirtualClock;
  readonly root: string;
  /** As after `kill -9`: a new engine on the same state, runtime and network. */
  restart(more?: object): Promise<void>;
}

/** `options` apply to every engine of the host. */
export async function testHost(options: object = {}, parent = tmpdir()): Promise<TestHost> {
  flushAtOnce();
  const root = mkdtempSync(join(parent, "skein-engine-"));
  const runtime = new FakeRuntime();
  const net = fakeNetwork();
  const clock = new VirtualClock(1_700_000_000_000);
  const make = (more: object = {}) =>
    createEngine({
      ...options,
      ...more,
      runtime,
      network: net,
      root: join(root, "data"),
      run: join(root, "run"),
      log: nullLogger,
      clock,
      hostname: "host-1",
      api: { max: "1.57", min: "1.24", release: "29.10.2" },
    });
  const engine = await make();
  const host: TestHost = {
    engine,
    diagnostics: createDiagnostics(engine.context),
    runtime,
    network: net,
    clock,
    root,
    async restart(more) {
      const next = await make(more);
      [host.engine, host.diagnostics] = [next, createDiagnostics(next.context)];
    },
    async [Symbol.asyncDispose]() {
      await host.diagnostics[Symbol.asyncDispose]();
      await host.engine[Symbol.asyncDispose]();
      rmSync(root, { recursive: true, force: true });
    },
  };
  return host;
}

/** A request as the CLI sends it, with these fields. */
export function request(
  fields: { name?: string; config?: object; host?: object; networks?: object } = {},
): ContainerCreate {
  return {
    name: fields.name ?? "",
    config: containerConfig({ Image: "alpine", ...fields.config }, ""),
    hostConfig: hostConfig({ ...fields.host }, ""),
    networking: networkingConfig({ EndpointsConfig: fields.networks ?? {} }, ""),
  };
}

/** Lets pending asynchronous work finish. */
export async function settle(rounds = 5): Promise<void> {
  for (let i = 0; i < rounds; i++) await new Promise((resolve) => setImmediate(resolve));
}

/** A BuildKit stub that fails every build and has no history. */
export const fakeBuildkit: Buildkit = {
  // biome-ignore lint/correctness/useYield: it fails.
  build: async function* () {
    throw notImplemented("builds here");
  },
  serve: (socket) => void socket.destroy(),
  session: async (socket) => void socket.destroy(),
  checkSession: () => {},
  waitForSession: async () => {},
  [Symbol.dispose]() {},
};

export const fakeBuilder: Builder = {
  check: async () => ({ findings: [] }),
  outline: async () => ({ name: "", description: "", args: [], secrets: [], agents: [] }),
  targets: async () => [],
  build: async () => {
    throw notImplemented("builds here");
  },
  cache: { list: async () => [], prune: async () => [] },
  mirrors: {
    share: (_same, make) => make(),
    take() {
      throw notImplemented("builds here");
    },
  },
  [Symbol.asyncDispose]: async () => {},
};
