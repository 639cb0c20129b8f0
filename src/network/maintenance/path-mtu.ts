/**
 * Sets the MTU of overlay networks from the smallest path MTU to the other hosts (`path-mtu-probe.ts`). A network with
 * a user-configured MTU keeps it, and a warning is logged if it is too large.
 */
import { isDeepStrictEqual } from "node:util";
import { messageOf } from "../../base/errors.ts";
import { echo } from "../../kernel/sockets/icmp-probe.ts";
import type { Core } from "../core.ts";
import { isTooLarge } from "../drivers/overlay.ts";
import { type Path, PathMtus } from "./path-mtu-probe.ts";

export class PathMtu {
  readonly #core: Core;
  readonly #hosts: () => readonly string[];
  readonly #targetOf: (host: string) => string;
  readonly paths: PathMtus;

  /** `hosts` returns the data path addresses of the other hosts, and `targetOf` the address to probe for one, or "". */
  constructor(core: Core, hosts: () => readonly string[], targetOf: (host: string) => string) {
    this.#core = core;
    this.#targetOf = targetOf;
    this.#hosts = () => hosts().filter(targetOf);
    const { clock, log } = core;
    this.paths = new PathMtus({
      clock,
      log,
      deviceMtu: () => core.deviceMtu,
      echo: (host, size, timeoutMs) =>
        echo({ from: core.tunnelEnd?.address ?? "", to: targetOf(host), size, timeoutMs, clock }),
      changed: (path) => this.#changed(path),
    });
  }

  /** Refreshes the host list, the local device's MTU and the path MTUs. */
  async follow(): Promise<void> {
    const core = this.#core;
    if (!core.cluster) return;
    const before = [core.pathMtu, core.tunnelEnd];
    core.measurePath(this.paths.smallest());
    this.paths.follow(this.#hosts());
    // Reconcile now, so that a device change is not reported as drift.
    if (!isDeepStrictEqual([core.pathMtu, core.tunnelEnd], before)) await core.settle(core.namespaces.keys());
  }

  #changed({ host, mtu }: Path): void {
    const core = this.#core;
    const before = core.pathMtu;
    core.measurePath(this.paths.smallest());
    if (mtu !== undefined && mtu < core.deviceMtu) {
      core.events.emit({ kind: "path", host, mtu, expected: core.deviceMtu });
    }
    if (core.pathMtu === before) return;
    for (const { spec } of core.networks.values()) {
      if (spec.driver !== "overlay" || !isTooLarge(spec, core)) continue;
      core.log.warn("a network's configured MTU exceeds the path MTU", { network: spec.name, mtu: core.pathMtu });
    }
    core.log.info("path MTU between hosts changed", { from: before, to: core.pathMtu });
    core.settle(core.namespaces.keys()).catch((error) =>
      core.log.error("failed to apply the path MTU to overlay networks", {
        error: messageOf(error),
      }),
    );
  }

  list(): { host: string; mtu: number | undefined; expected: number }[] {
    // Many routers in front of a host ignore echoes, which is no fault.
    const isReported = ({ host, mtu }: Path) => mtu !== undefined || this.#targetOf(host) === host;
    return this.paths
      .list()
      .filter(isReported)
      .map((path) => ({ ...path, expected: this.#core.deviceMtu }));
  }

  close(): void {
    this.paths.close();
  }
}
