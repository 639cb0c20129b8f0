/** Sets up networking for a RUN step: its own sandbox on the network that the build requested. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { notFound, notImplemented } from "../../base/errors.ts";
import type { ContainerSpec } from "../../runtime/types.ts";
import { builtinArgs } from "../builtin-args.ts";
import type { RunWork } from "../plan/types.ts";
import type { BuildJob } from "./host.ts";

export const buildHostname = (request: BuildJob["request"]): string =>
  builtinArgs(request).hostname ?? "buildkitsandbox";

type Place = Pick<ContainerSpec, "netnsPath" | "etc">;

/** `undo` releases the resources. */
export async function joinNetwork(
  { host, request }: BuildJob,
  id: string,
  network: RunWork["network"],
  dir: string,
  undo: AsyncDisposableStack,
): Promise<Place> {
  const { engine } = host;
  const hostname = buildHostname(request);
  const mode = network === "default" ? request.network || "default" : network;
  if (mode.startsWith("container:")) {
    const { owner, path } = engine.containers.networkToJoin(mode.slice("container:".length));
    return {
      ...(path !== undefined && { netnsPath: path }),
      etc: writeEtc(engine.network.files(owner.id), hostname, dir),
    };
  }
  const shared = mode === "host";
  const sandbox = await engine.network.createSandbox({
    id,
    mode: shared ? "host" : "private",
    hostname,
    domainname: "",
    dns: engine.defaults.dns,
    extraHosts: [...request.extraHosts],
    ports: [],
  });
  undo.defer(() => engine.network.removeSandbox(id));
  if (!shared && mode !== "none") {
    const name = mode === "default" ? "bridge" : mode;
    const found = engine.networks.find(name);
    if (!found) throw notFound(`network ${name} not found`);
    if (found.scope !== "local") throw notImplemented(`builds on the swarm's network ${name}`);
    await engine.network.connect(id, { networkId: found.id, name: `build-${id.slice(0, 12)}`, aliases: [] });
  }
  return {
    ...(sandbox.path !== undefined && { netnsPath: sandbox.path }),
    etc: writeEtc(engine.network.files(id), hostname, dir),
  };
}

function writeEtc(
  { hosts, resolvConf }: { hosts: string; resolvConf: string },
  hostname: string,
  dir: string,
): ContainerSpec["etc"] {
  const paths = { hosts: join(dir, "hosts"), hostname: join(dir, "hostname"), resolvConf: join(dir, "resolv.conf") };
  writeFileSync(paths.hosts, hosts, { mode: 0o644 });
  writeFileSync(paths.hostname, `${hostname}\n`, { mode: 0o644 });
  writeFileSync(paths.resolvConf, resolvConf, { mode: 0o644 });
  return paths;
}
