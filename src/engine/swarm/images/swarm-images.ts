/** The entry points for distributing images between the nodes of a swarm. Each loads its code on first use. */
import type { Socket } from "node:net";
import { messageOf } from "../../../base/errors.ts";
import type { Logger } from "../../../base/log.ts";
import type { Clock } from "../../../base/time/clock.ts";
import type { Engine } from "../../types.ts";
import type { PeerImages } from "../task-image.ts";
import type { ImageRelay } from "./relay.ts";
import type { ImageHost } from "./types.ts";

/** Collection repeats while the disk pressure lasts, because service updates leave further images unused. */
const COLLECT_INTERVAL_MS = 60_000;

export const imageHostOf = (engine: Engine, clock: Clock, log: Logger): ImageHost => ({
  get store() {
    return engine.runtime.images;
  },
  node: () => engine.swarm,
  isSilent: (host) => engine.network.isSilent(host),
  events: engine.events,
  clock,
  log,
});

export class SwarmImages implements PeerImages {
  readonly #engine: Engine;
  readonly #host: ImageHost;
  #relay: Promise<ImageRelay> | undefined;

  constructor(engine: Engine, clock: Clock, log: Logger) {
    this.#engine = engine;
    this.#host = imageHostOf(engine, clock, log);
  }

  readonly pinned: PeerImages["pinned"] = async (request, signal) =>
    (await import("./pinned.ts")).pinnedImage(this.#host, request, signal);

  readonly deployed: PeerImages["deployed"] = async (request, signal) =>
    (await import("./pinned.ts")).deployedImage(this.#host, request, signal);

  readonly isOldBuild: PeerImages["isOldBuild"] = async (image, last) =>
    (await import("./pinned.ts")).isOldBuild(this.#host, image, last);

  readonly fetch: PeerImages["fetch"] = async (request) => (await import("./fetch.ts")).fetchImage(this.#host, request);

  accept(socket: Socket, nodeId: string): void {
    this.#relay ??= import("./relay.ts").then(({ ImageRelay }) => new ImageRelay(this.#host));
    this.#relay.then((relay) => relay.accept(socket, nodeId)).catch(() => socket.destroy());
  }

  /** Collects unused task images while there is disk pressure. The returned function stops that. */
  collectUnderPressure(): () => void {
    const { diskPressure } = this.#engine;
    const { clock, log, node } = this.#host;
    const collect = async () => {
      if (node()?.local().state !== "active") return;
      try {
        await (await import("./collect.ts")).collectImages(this.#host, this.#engine);
      } catch (error) {
        log.warn("failed to remove unused task images; will retry", { error: messageOf(error) });
      }
    };
    let cancel = () => {};
    const follow = () => {
      cancel();
      if (diskPressure.problem === undefined) return;
      cancel = clock.every(COLLECT_INTERVAL_MS, () => void collect());
      void collect();
    };
    const off = diskPressure.onChange(follow);
    follow();
    return () => {
      off();
      cancel();
    };
  }
}
