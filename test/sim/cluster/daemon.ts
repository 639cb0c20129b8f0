/** One run of `skeind`: the real agent, executor, task controller, image distribution and swarm routes on a simulated engine. */
import { createServer } from "node:http";
import { Readable } from "node:stream";
import { distributionRoutes } from "../../../src/api/distribution.ts";
import { ApiRequest } from "../../../src/api/http/request.ts";
import { Router } from "../../../src/api/http/router.ts";
import { MAX_API } from "../../../src/api/http/version.ts";
import { ImagePins, imageTransferRoutes } from "../../../src/api/swarm/image-transfer.ts";
import { allSwarmRoutes } from "../../../src/api/swarm/index.ts";
import { moveCheckRoutes } from "../../../src/api/swarm/move-checks.ts";
import { taskImageRoutes } from "../../../src/api/swarm/task-image.ts";
import { messageOf, SkeinError, unavailable } from "../../../src/base/errors.ts";
import { sleep } from "../../../src/base/time/clock.ts";
import type { HostExecutor } from "../../../src/engine/swarm/executor.ts";
import { createSwarmHost } from "../../../src/engine/swarm/host.ts";
import { imageHostOf } from "../../../src/engine/swarm/images/swarm-images.ts";
import type { ImageHost } from "../../../src/engine/swarm/images/types.ts";
import type { Volumes } from "../../../src/engine/types.ts";
import { Agent } from "../../../src/swarm/agent/agent.ts";
import { Remotes } from "../../../src/swarm/agent/remotes.ts";
import type { LocalNode, SwarmNode } from "../../../src/swarm/types.ts";
import { createSimEngine } from "../fakes/engine.ts";
import { grpcConnection } from "../fakes/grpc.ts";
import { gpus, isArm } from "../fakes/hardware.ts";
import { imageStoreOf } from "../fakes/image-store.ts";
import { socketsOf } from "../fakes/network.ts";
import type { SimProcess } from "../fakes/process.ts";
import type { SimCluster } from "./cluster.ts";
import type { SimHost } from "./host.ts";
import { moveNodesOf } from "./move-nodes.ts";
// The product loads these on first use, which would take real time in the middle of a run.
import "../../../src/engine/swarm/images/collect.ts";
import "../../../src/engine/swarm/images/deploy.ts";
import "../../../src/engine/swarm/images/pinned.ts";
import "../../../src/engine/swarm/images/relay.ts";
import { checkPolicy } from "../../../src/swarm/policy/check.ts";

const DIAL_TIMEOUT_MS = 5_000;

export class SimDaemon {
  readonly process: SimProcess;
  readonly agent: Agent;
  readonly images: ImageHost;
  readonly volumes: Volumes;
  readonly #executor: HostExecutor;
  readonly #cluster: SimCluster;
  readonly #host: SimHost;
  #router: Router | undefined;
  readonly #createRouter: () => Router;

  constructor(cluster: SimCluster, host: SimHost) {
    const { name, machine, address } = host;
    const [clock, log] = [host.spawn(), cluster.loggerOf(name)];
    this.process = clock;
    this.#cluster = cluster;
    this.#host = host;
    const swarm = this.#swarmNode();
    const store = imageStoreOf(machine.images, cluster.registry, clock);
    const engine = createSimEngine({
      machine,
      store,
      clock,
      swarm,
      isSilent: (at) => cluster.hostAt(at).isSuspected,
      running: () => cluster.hosts.flatMap((one) => one.machine.running),
    });
    const interfaces = () => [{ name: "eth0", addresses: [address] }] as never;
    const serve = (connection: unknown) => void this.#httpServer().emit("connection", connection);
    const { executor, attach } = createSwarmHost({
      engine,
      log,
      clock,
      hostname: name,
      interfaces,
      serve,
      genericResources: (gpus[name] ?? []).map((value) => ({ kind: "gpu", value })),
      canMoveVolumes: async () => host.canMoveVolumes,
    });
    const describe = executor.describe.bind(executor);
    executor.describe = async () => {
      const description = await describe();
      if (description.platform) description.platform.architecture = isArm(name) ? "aarch64" : "x86_64";
      if (description.engine)
        description.engine.plugins = description.engine.plugins.filter((one) => !host.lacksFeatures.has(one.name));
      return description;
    };
    attach(swarm);
    this.#executor = executor;
    this.volumes = engine.volumes;
    this.images = imageHostOf(engine, clock, log);
    const pins = new ImagePins(this.images);
    this.#createRouter = () =>
      new Router().add([
        ...distributionRoutes(engine, (image) => pins.lookupFailed(image)),
        ...imageTransferRoutes(this.images),
        ...moveCheckRoutes({ ...engine, transfers: host.disk }, executor),
        ...taskImageRoutes(engine, this.images),
        ...allSwarmRoutes({
          node: () => swarm,
          interfaces,
          pinImage: (one) => pins.pin(one),
          hasImage: (control, container) => pins.isAvailable(control, container),
          clock,
          moveNodes: () => moveNodesOf(cluster, clock),
          localNetwork: () => undefined,
          tracer: async () => ({ check: async (control, query) => checkPolicy(control, query) }),
        }),
      ]);
    const managers = swarm.local().remoteManagers;
    this.agent = new Agent({
      nodeId: host.nodeId,
      addr: `${address}:2377`,
      executor,
      remotes: new Remotes(managers),
      localManager: () => managers.find(({ nodeId }) => nodeId === name),
      db: host.taskDb,
      clock,
      log,
      connect: (addr) => this.#connect(cluster.hostAt(addr)),
      tlsInfo: () => undefined as never,
    });
    void this.agent.start();
  }

  /** Calls a route of the Engine API, and returns its JSON response. */
  async request(
    method: string,
    url: string,
    body?: unknown,
    headers: Record<string, string> = {},
    signal = new AbortController().signal,
  ) {
    const { pathname: path, searchParams: query } = new URL(url, "http://engine");
    this.#router ??= this.#createRouter();
    const match = this.#router.match(method, path);
    if (!match) throw new Error(`the simulation has no route ${method} ${path}`);
    const request = new ApiRequest({
      method,
      path,
      query,
      headers,
      params: match.params,
      version: MAX_API,
      versioned: true,
      body: Readable.from(body === undefined ? [] : [JSON.stringify(body)]),
      signal,
    });
    const reply = await match.route.handle(request);
    return reply.kind === "json" ? JSON.parse(JSON.stringify(reply.value)) : undefined;
  }

  /** Serves the managers' reverse tunnels. */
  #httpServer() {
    return createServer(async (request, response) => {
      const { method = "", url = "" } = request;
      const closed = new AbortController();
      response.once("close", () => closed.abort());
      try {
        const body = Buffer.concat(await request.toArray()).toString();
        response.end(
          JSON.stringify(await this.request(method, url, body ? JSON.parse(body) : undefined, {}, closed.signal)),
        );
      } catch (error) {
        if (closed.signal.aborted || !request.complete) return;
        if (!(error instanceof SkeinError)) throw error;
        response.writeHead(error.code === "notFound" ? 404 : 503).end(JSON.stringify({ message: messageOf(error) }));
      }
    });
  }

  /** A follower only forwards, so the link leads straight to the leader, and breaks with either of them. */
  #connect(manager: SimHost) {
    const { leader, network } = this.#cluster;
    if (!leader || !manager.daemon || !manager.isOnline)
      throw unavailable(`no leader is reachable through ${manager.name}`);
    const link = network.connect(this.process, leader.process);
    link[1].closed.on(manager.daemon.process.killed.on(() => link[1].close()));
    // The port stands for the certificate: it tells which of the host's node IDs is calling.
    return grpcConnection(link, `${this.#host.address}:${this.#host.nodeIds.length - 1}`, (method) => {
      if (method.localName === "heartbeat") this.#host.heartbeats.push(this.#cluster.now);
      if (method.localName === "session") this.#host.lastSessionAt = this.#cluster.now;
      return leader.handlerOf(method);
    });
  }

  #swarmNode(): SwarmNode {
    const [cluster, host] = [this.#cluster, this.#host];
    const local = {
      state: "active",
      nodeId: host.nodeId,
      nodeAddr: host.address,
      isManager: host.isManager,
      remoteManagers: cluster.managers.map(({ name, address }) => ({ nodeId: name, addr: `${address}:2377` })),
    } as LocalNode;
    const node: Partial<SwarmNode> = {
      local: () => local,
      onChange: () => () => {},
      control() {
        if (!cluster.leader || !host.isOnline) throw unavailable("The swarm does not have a leader.");
        return cluster.leader.control;
      },
      dialImages: async (managerId) => {
        const isReachable = cluster.network.reaches(host.name, managerId);
        await sleep(this.process, isReachable ? 2 : DIAL_TIMEOUT_MS);
        const { daemon } = cluster.host(managerId);
        if (!isReachable || !daemon) throw unavailable(`failed to connect to ${managerId}`);
        const [near, far] = socketsOf(cluster.network.connect(this.process, daemon.process));
        daemon.#executor.acceptImages(far, host.nodeId);
        return near;
      },
    };
    return node as SwarmNode;
  }
}
