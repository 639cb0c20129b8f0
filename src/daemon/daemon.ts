/**
 * The lifecycle of `skeind`. Startup order: validate the settings, start containerd and networking in parallel, adopt
 * containers, restore swarm membership, and only then listen on the API sockets, so that clients never see partial
 * state.
 */
import { mkdirSync, realpathSync } from "node:fs";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { shownEndpoint } from "../api/http/endpoint.ts";
import { assertFree } from "../api/http/listen.ts";
import { DOCKER_RELEASE, MAX_API, MIN_API } from "../api/http/version.ts";
import { createApi } from "../api/index.ts";
import { messageOf, SkeinError, unavailable } from "../base/errors.ts";
import { createLogger, type Logger } from "../base/log.ts";
import { makeDirectory } from "../base/storage/file.ts";
import { sleep, systemClock } from "../base/time/clock.ts";
import { waitFor } from "../base/time/slow-wait-log.ts";
import { createBuilder } from "../builder/builder.ts";
import { createBuildkit } from "../builder/buildkit/buildkit.ts";
import { createDiagnostics } from "../diagnostics/diagnostics.ts";
import { platformProblems } from "../diagnostics/health/platform-problems.ts";
import type { EngineContext } from "../engine/context.ts";
import { createEngine } from "../engine/engine.ts";
import { publishLayerIds } from "../engine/layer-ids.ts";
import { dockerPluginDirectories } from "../engine/plugins/discovery.ts";
import { systemAddress } from "../engine/swarm/address.ts";
import type { HostExecutor } from "../engine/swarm/executor.ts";
import { createSwarmHost } from "../engine/swarm/host.ts";
import { hostInterfaces } from "../engine/swarm/interfaces.ts";
import type { Engine } from "../engine/types.ts";
import { VERSION_TEXT } from "../engine/version.ts";
import { findRsync } from "../engine/volumes/transfer/rsync.ts";
import { disableCoreDumps } from "../kernel/process/core-dump.ts";
import { releaseStartup } from "../kernel/process/heap-tuning.ts";
import { openRtnl } from "../kernel/rtnl.ts";
import { createNetworkController } from "../network/controller.ts";
import { useProxies } from "../base/http/agents.ts";
import { startRuntime } from "../runtime/runtime.ts";
import { createSwarmNode } from "../swarm/node/node.ts";
import { awaitDockerDependencies, unmetDependencies } from "./boot-order.ts";
import { writeReport } from "./diagnostic-report.ts";
import { claim } from "./directory-locks.ts";
import { logDockerConfigHint, refuseDockersData, refuseIncompleteTakeover } from "./docker-install.ts";
import { dockerSetupProblems } from "./docker-setup-problems.ts";
import { errorOutput } from "./journal.ts";
import { serveMetrics } from "./metrics.ts";
import { takePidfile } from "./pidfile.ts";
import { runtimeDirectories } from "./previous-runtime.ts";
import { reloadFrom } from "./reload.ts";
import { systemdSupervisor } from "./sd-notify.ts";
import { type DaemonConfig, helpText, readSettings } from "./settings.ts";
import { isHostShuttingDown } from "./shutdown-detect.ts";
import { DOCKER_SOCKET, guardSockets } from "./socket-guard.ts";
import { listenOnEndpoint } from "./sockets.ts";

/**
 * The exit code for invalid configuration, from sysexits.h. It signals to the service manager that a restart cannot help.
 */
const EX_CONFIG = 78;
/** Timeout of a graceful shutdown. */
const STOP_TIMEOUT_MS = 15_000;
/** How long startup waits for swarm membership to be restored before it opens the API sockets. */
const RESTORE_TIMEOUT_MS = 3_000;
/**
 * How long after startup the daemon probes the kernel features that it has not used yet, and releases the memory that
 * only startup needed.
 */
const SETTLED_MS = 2_000;

/**
 * Runs until SIGTERM, SIGINT, SIGPWR or SIGUSR2 and returns the exit code. `keepCode` saves the code cache for the next
 * start.
 */
export async function runDaemon(argv: readonly string[], keepCode: () => void): Promise<number> {
  const isSupervised = process.env.NOTIFY_SOCKET !== undefined;
  const supervisor = systemdSupervisor();
  const print = errorOutput();
  const fail = (error: unknown, exitCode: number) => {
    print(`skeind: ${messageOf(error)}`, "error");
    if (error instanceof SkeinError && error.hint) print(`skeind: ${error.hint}`, "error");
    supervisor.status(messageOf(error));
    return exitCode;
  };
  // This precedes the settings, because an awaited unit may write or mount their files.
  if (isSupervised) {
    try {
      const unmet = await awaitDockerDependencies((text) => {
        print(`skeind: ${text}`, "info");
        supervisor.status(text);
      });
      if (unmet.length > 0) return fail(unmetDependencies(unmet), EX_CONFIG);
      supervisor.status("");
    } catch (error) {
      return fail(unavailable(`failed to read the dependencies of docker.service: ${messageOf(error)}`), 1);
    }
  }
  let config: DaemonConfig;
  const env = { ...process.env };
  try {
    const asked = readSettings(argv, env);
    if ("print" in asked) {
      process.stdout.write(`${asked.print === "help" ? helpText() : `skeind version ${VERSION_TEXT}`}\n`);
      return 0;
    }
    config = asked.config;
    if (asked.validate) {
      process.stderr.write("configuration OK\n");
      return 0;
    }
    if (process.getuid?.() !== 0)
      throw unavailable("skeind must run as root; use sudo, or sudo systemctl start skeind");
  } catch (error) {
    return fail(error, EX_CONFIG);
  }
  disableCoreDumps();
  // Like dockerd, ignore the inherited umask: a stricter one would lock container users out of an image's root
  // directory.
  process.umask(0o022);
  const log = createLogger(print, () => config.live.logLevel);
  const stop = new AbortController();
  const asked = new Promise<string>((resolve) => {
    for (const signal of ["SIGTERM", "SIGINT", "SIGPWR", "SIGUSR2"] as const) {
      process.on(signal, () => {
        resolve(signal);
        stop.abort(new Error(`got ${signal}`));
      });
    }
  });
  let reload = () => log.info("ignoring SIGHUP during startup");
  process.on("SIGHUP", () => reload());
  process.on("SIGUSR1", () => writeReport(config.runDir, log));
  useProxies(config.live.proxies);
  // The proxy is meant for registries; etcd, containerd and swarm connections must not use it.
  for (const name of ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "ALL_PROXY"]) {
    delete process.env[name];
    delete process.env[name.toLowerCase()];
  }
  // Keeping the host's containers managed matters more than a clean exit, so uncaught errors are only logged.
  process.on("uncaughtException", (error) => log.error("uncaught error", { error: error.stack ?? error.message }));
  process.on("unhandledRejection", (error) =>
    log.error("unhandled rejection", {
      error: error instanceof Error ? (error.stack ?? error.message) : String(error),
    }),
  );
  const parts = new AsyncDisposableStack();
  let engine: Engine;
  try {
    engine = await start(config, log, parts, stop.signal, keepCode);
    reload = () => reloadFrom(argv, env, config, engine, log);
    supervisor.ready();
  } catch (error) {
    fail(error, 1);
    log.debug("start failed", { error: error instanceof Error ? (error.stack ?? "") : "" });
    await bounded(parts.disposeAsync()).catch(() => {});
    return 1;
  }
  const reason = await asked;
  supervisor.stopping();
  const stopsLikeDocker = reason === "SIGUSR2" && !config.live.liveRestore;
  const all = reason === "SIGPWR" || stopsLikeDocker || (await isHostShuttingDown());
  log.info(all ? "stopping, including all containers" : "stopping", { reason });
  if (all) {
    using _ = supervisor.extendTimeout();
    await engine.powerOff().catch((error) => log.error("failed to stop all containers", { error: messageOf(error) }));
  }
  await bounded(parts.disposeAsync()).catch((error) =>
    log.error("failed to shut down cleanly", { error: messageOf(error) }),
  );
  log.info("stopped");
  return 0;
}

async function bounded(work: Promise<void>): Promise<void> {
  const late = new Error(`timed out after ${STOP_TIMEOUT_MS / 1000} s`);
  await Promise.race([work, new Promise<void>((_, reject) => setTimeout(reject, STOP_TIMEOUT_MS, late))]);
}

async function start(
  asked: DaemonConfig,
  log: Logger,
  parts: AsyncDisposableStack,
  signal: AbortSignal,
  keepCode: () => void,
): Promise<Engine> {
  const began = performance.now();
  const marks: Record<string, number> = {};
  const mark = (name: string) => {
    marks[name] = Math.round(performance.now() - began);
  };
  // Only root may enter: the directory holds volumes and setuid programs that containers have left.
  makeDirectory(asked.dataRoot, 0o710);
  // Users of the socket must be able to traverse this directory; everything else in it has its own permissions.
  mkdirSync(asked.runDir, { recursive: true, mode: 0o711 });
  // Use the canonical path for everything that is stored, mounted or compared.
  const config = { ...asked, dataRoot: realpathSync(asked.dataRoot) };
  refuseDockersData(config.dataRoot);
  logDockerConfigHint(config, log);
  parts.use(claim(config));
  refuseIncompleteTakeover(config.dataRoot);
  for (const endpoint of config.endpoints) if (endpoint.kind === "unix") await assertFree(endpoint.path);
  parts.use(takePidfile(config.pidfile));

  const [runtime, network] = await both(
    waitFor(
      "containerd",
      startRuntime(
        {
          ...runtimeDirectories(config),
          cgroupDriver: config.cgroups.driver,
          cgroupParent: config.cgroups.parent,
          registries: config.registries,
          ...(config.containerd !== undefined && { address: config.containerd }),
          ociRuntimes: config.ociRuntimes,
          ...(config.initPath !== undefined && { initPath: config.initPath }),
          transfers: config.transfers,
          signal,
        },
        log.with({ room: "runtime" }),
      ),
      log,
    ),
    waitFor(
      "the host's networks",
      createNetworkController({
        stateDir: join(config.dataRoot, "network"),
        netnsDir: join(config.runDir, "netns"),
        resolverDir: join(config.runDir, "dns"),
        resolvConf: config.resolvConf,
        bridge: config.bridge,
        hostGateway: config.hostGateway,
        ...(config.addressPools.length > 0 && { defaultAddressPools: config.addressPools }),
        ...(config.meshRouting !== undefined && { meshRouting: config.meshRouting }),
        forwardsAll: config.forwardsAll,
        isDenialPolicy: config.isDenialPolicy,
        vipAtConnect: config.vipAtConnect,
        controlPlaneMtu: config.controlPlaneMtu,
        log: log.with({ room: "network" }),
      }),
      log,
    ),
  );
  parts.use(runtime);
  parts.use(network);
  mark("runtimeMs");
  const swarmRestored = Promise.withResolvers<void>();
  const engine = parts.use(
    await createEngine({
      runtime,
      network,
      root: config.dataRoot,
      run: config.runDir,
      log: log.with({ room: "engine" }),
      pluginDirectories: dockerPluginDirectories,
      hostname: config.hostname,
      labels: config.labels,
      genericResources: config.genericResources,
      defaults: config.containers,
      proxies: () => config.live.proxies,
      settingsAwaitingRestart: () => asked.awaitingRestart,
      isDebug: () => config.live.logLevel === "debug",
      registries: config.registries,
      api: { max: MAX_API, min: MIN_API, release: DOCKER_RELEASE },
      swarmRestored: swarmRestored.promise,
    }),
  );
  const diagnostics = parts.use(createDiagnostics(engine.context, () => dockerSetupProblems(asked)));
  const { dataRoot: root, runDir: run } = config;
  const buildLog = log.with({ room: "build" });
  const builder = parts.use(await createBuilder({ engine, root, run, log: buildLog, cacheLimits: config.buildCache }));
  const buildkit = parts.use(createBuildkit({ engine, builder, log: buildLog }));
  mark("engineMs");
  const interfaces = () => {
    using rtnl = openRtnl();
    return hostInterfaces(rtnl);
  };
  const apiLog = log.with({ room: "api" });
  const { advertise, defaultEncryption } = config;
  const api = { engine, diagnostics, builder, buildkit, log: apiLog, interfaces, advertise, defaultEncryption };
  let remoteApi: ReturnType<typeof createApi> | undefined;
  const serve = (connection: Duplex, executor: HostExecutor) => {
    remoteApi ??= createApi({ ...api, executor }, { isRemote: true, exec: config.remoteExec });
    remoteApi.emit("connection", connection);
  };
  const executor = await joinSwarm(config, engine, interfaces, serve, log.with({ room: "swarm" }), parts);
  swarmRestored.resolve();
  mark("swarmMs");
  for (const endpoint of config.endpoints) {
    const tls = endpoint.kind === "tcp" ? endpoint.tls : undefined;
    parts.use(await listenOnEndpoint(createApi({ ...api, executor, tls }), endpoint, config.group, apiLog));
    if (endpoint.kind === "unix") void engine.renewSocket(endpoint.path);
  }
  const unixSockets = config.endpoints.flatMap((endpoint) => (endpoint.kind === "unix" ? endpoint.path : []));
  parts.use(guardSockets({ sockets: unixSockets, link: DOCKER_SOCKET, runDir: run, clock: systemClock, log }));
  if (config.metrics) parts.use(await serveMetrics(config.metrics, diagnostics.metrics, log));
  // This comes last. If the start fails, the installer restores 0.6, which would take the link for Docker's data.
  parts.use(publishLayerIds(config.dataRoot, config.runDir, log));
  const sockets = config.endpoints.map(shownEndpoint).join(",");
  // This work is delayed, so that the first requests still find the memory pages that startup loaded.
  const later = setTimeout(() => {
    logPlatformProblems(engine.context, log);
    // Save the cache now rather than at shutdown, which a killed daemon never reaches.
    keepCode();
    releaseStartup();
  }, SETTLED_MS).unref();
  parts.defer(() => clearTimeout(later));
  log.info("ready", { sockets, tookMs: Math.round(performance.now() - began), ...marks });
  return engine;
}

function logPlatformProblems(context: EngineContext, log: Logger): void {
  try {
    for (const { text, remedy } of platformProblems(context)) log.warn(text, { remedy });
  } catch (error) {
    log.warn("failed to try the kernel's features; each is tried again on first use", { error: messageOf(error) });
  }
}

/** Awaits both resources. If one fails, the other is disposed of. */
async function both<A extends AsyncDisposable, B extends AsyncDisposable>(
  a: Promise<A>,
  b: Promise<B>,
): Promise<[A, B]> {
  const [first, second] = await Promise.allSettled([a, b]);
  if (first.status === "fulfilled" && second.status === "fulfilled") return [first.value, second.value];
  if (first.status === "fulfilled") await first.value[Symbol.asyncDispose]();
  if (second.status === "fulfilled") await second.value[Symbol.asyncDispose]();
  throw first.status === "rejected" ? first.reason : second.status === "rejected" ? second.reason : undefined;
}

async function joinSwarm(
  config: DaemonConfig,
  engine: Engine,
  interfaces: () => ReturnType<typeof hostInterfaces>,
  serve: (connection: Duplex, executor: HostExecutor) => void,
  log: Logger,
  parts: AsyncDisposableStack,
): Promise<HostExecutor> {
  const { genericResources, nodeLabels: labels } = config;
  const host = createSwarmHost({
    canMoveVolumes: async () => (await findRsync()) !== undefined,
    engine,
    log,
    interfaces,
    serve: (connection): void => serve(connection, host.executor),
    clock: systemClock,
    hostname: config.hostname,
    labels,
    genericResources,
  });
  const node = createSwarmNode({
    stateDir: join(config.dataRoot, "swarm"),
    executor: host.executor,
    hostAddresses: {
      all() {
        using rtnl = openRtnl();
        return rtnl.addrs().map(({ address }) => address);
      },
      only: () => systemAddress(interfaces()),
      lastBound: () => engine.network.cluster()?.bindAddress,
    },
    log,
    // Loaded lazily, because only managers need this code.
    managers: {
      bootstrapCluster: async (...given) => (await import("../swarm/manager/manager.ts")).bootstrapCluster(...given),
      startManager: async (options) => (await import("../swarm/manager/manager.ts")).startManager(options),
    },
  });
  parts.use(node);
  parts.defer(host.attach(node));
  engine.connectSwarm(node, host.networks);
  // A manager without quorum may never finish, and this host's containers must be reachable regardless.
  await Promise.race([node.restore(), sleep(systemClock, RESTORE_TIMEOUT_MS)]);
  return host.executor;
}
