/** Assembles the Engine API from one route file per resource. Start reading here. */
import type { Server } from "node:http";
import { forbidden } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { DefaultEncryption } from "../base/net/default-encryption.ts";
import { systemClock } from "../base/time/clock.ts";
import type { Buildkit } from "../builder/buildkit/buildkit.ts";
import type { Builder } from "../builder/types.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";
import type { HostInterface } from "../engine/swarm/address.ts";
import { imageHostOf } from "../engine/swarm/images/swarm-images.ts";
import { listOldCopies } from "../engine/swarm/volumes/old-copies.ts";
import type { Engine } from "../engine/types.ts";
import { VERSION } from "../engine/version.ts";
import { archiveRoutes } from "./archive.ts";
import { buildRoutes } from "./build.ts";
import { buildkitRoutes } from "./buildkit.ts";
import { containerRoutes } from "./containers.ts";
import { distributionRoutes } from "./distribution.ts";
import { doctorRoutes } from "./doctor.ts";
import { execRoutes } from "./exec.ts";
import { flowRoutes } from "./flows.ts";
import { forwardRoutes } from "./forward.ts";
import { hostPathRoutes } from "./host-paths.ts";
import type { ApiTlsFiles } from "./http/endpoint.ts";
import type { ApiRequest } from "./http/request.ts";
import { type ApiRoute, Router } from "./http/router.ts";
import { createHttpServer } from "./http/server.ts";
import { DOCKER_RELEASE } from "./http/version.ts";
import { imageRoutes } from "./images.ts";
import { networkRoutes } from "./networks.ts";
import { pluginRoutes } from "./plugins.ts";
import { showRoutes } from "./show.ts";
import { statsRoutes } from "./stats.ts";
import { streamRoutes } from "./streams.ts";
import { httpsNodeRoutes } from "./swarm/https-node.ts";
import { ImagePins, imageTransferRoutes } from "./swarm/image-transfer.ts";
import { allSwarmRoutes, currentIfPossible, swarmHeader } from "./swarm/index.ts";
import { moveCheckRoutes, type TaskChecker } from "./swarm/move-checks.ts";
import { oneOffNodeRoutes } from "./swarm/one-offs.ts";
import { portProbeRoutes } from "./swarm/port-probe.ts";
import { withRemoteTasks } from "./swarm/remote-tasks.ts";
import { taskImageRoutes } from "./swarm/task-image.ts";
import { volumeTransferRoutes } from "./swarm/volume-transfer.ts";
import { systemRoutes } from "./system.ts";
import { unsupportedRoutes } from "./unsupported.ts";
import { volumeRoutes } from "./volumes.ts";
import { watchRoutes } from "./watch.ts";

export interface ApiOptions {
  readonly engine: Engine;
  readonly diagnostics: Diagnostics;
  readonly builder: Builder;
  readonly buildkit: Buildkit;
  readonly log: Logger;
  readonly interfaces: () => HostInterface[];
  /** The address or interface that `swarm init` advertises if the request names none. */
  readonly advertise?: string | undefined;
  /** The default encryption of a swarm that `swarm init` creates. Without it, the data path address decides. */
  readonly defaultEncryption?: DefaultEncryption | undefined;
  readonly executor?: TaskChecker;
  readonly tls?: ApiTlsFiles | undefined;
}

/** Returns all routes, the more specific patterns first. */
export function apiRoutes(options: ApiOptions): ApiRoute[] {
  const { engine, diagnostics, builder, buildkit, interfaces, advertise, log } = options;
  const imageHost = imageHostOf(engine, systemClock, log);
  const imagePins = new ImagePins(imageHost);
  return [
    ...unsupportedRoutes,
    ...systemRoutes(engine, diagnostics, builder),
    // Streams and execs precede containers: `:name*` matches slashes, and the more specific pattern must win.
    ...streamRoutes(engine),
    ...execRoutes(engine),
    ...forwardRoutes(engine),
    ...oneOffNodeRoutes(engine),
    ...archiveRoutes(engine),
    ...containerRoutes(engine),
    ...imageRoutes(engine),
    ...buildRoutes(builder, buildkit),
    ...buildkitRoutes(buildkit),
    ...distributionRoutes(engine, (image) => imagePins.lookupFailed(image)),
    ...imageTransferRoutes(imageHost),
    ...taskImageRoutes(engine, imageHost),
    ...moveCheckRoutes(engine, options.executor),
    ...volumeTransferRoutes(engine),
    ...httpsNodeRoutes(engine, () => diagnostics.stats.beforeProxyReload()),
    ...portProbeRoutes(engine),
    ...currentIfPossible(() => engine.swarm, networkRoutes(engine)),
    ...volumeRoutes(engine),
    ...hostPathRoutes,
    ...pluginRoutes(engine),
    ...allSwarmRoutes({
      node: () => engine.swarm,
      interfaces,
      advertise,
      defaultEncryption: options.defaultEncryption,
      pinImage: (deployment) => imagePins.pin(deployment),
      hasImage: (control, container) => imagePins.isAvailable(control, container),
      localNetwork: (ref) => engine.networks.find(ref),
      tracer: diagnostics.tracer,
      sendAlert: diagnostics.sendAlert,
      oldCopies: (timeoutMs) => listOldCopies(engine, systemClock, timeoutMs),
    }),
    ...showRoutes(diagnostics),
    ...watchRoutes(engine, diagnostics),
    ...doctorRoutes(diagnostics),
    ...flowRoutes(diagnostics),
    ...statsRoutes(engine, diagnostics),
  ];
}

const admitRemote =
  (exec: boolean) =>
  ({ method, path }: ApiRequest, { remote }: ApiRoute) => {
    if (!remote) throw forbidden(`${method} ${path} is only available on this node's local socket`);
    if (remote === "exec" && !exec) throw forbidden("remote exec is disabled on this node by --no-remote-exec");
  };

/** `isRemote` restricts the API to the routes for requests relayed by managers; `exec` also allows exec there. */
export function createApi(options: ApiOptions, { isRemote = false, exec = true } = {}): Server {
  const { engine, log, tls } = options;
  const routes = apiRoutes(options);
  const router = new Router().add(isRemote ? routes : withRemoteTasks(engine, routes));
  return createHttpServer({
    router,
    log,
    tls,
    ...(isRemote && { admit: admitRemote(exec) }),
    headers: () => ({
      Ostype: "linux",
      "Docker-Experimental": "false",
      "Builder-Version": "2",
      Swarm: swarmHeader(engine.swarm),
      Server: `Skein/${VERSION} Docker/${DOCKER_RELEASE} (linux)`,
      "Cache-Control": "no-cache, no-store, must-revalidate",
      Pragma: "no-cache",
    }),
  });
}
