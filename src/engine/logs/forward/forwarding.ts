/**
 * All logs of the host that are sent on. What a removed container has not sent yet is moved aside and sent from there, for a
 * while; also by the next daemon.
 */
import { mkdirSync, readdirSync, renameSync, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { type Clock, sleep } from "../../../base/time/clock.ts";
import { messageOf } from "../../../base/errors.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../../base/storage/file.ts";
import { parseDocument } from "../../../base/storage/storage-versions.ts";
import { hexId } from "../../../base/id.ts";
import type { Logger } from "../../../base/log.ts";
import { dict, type Decoded, str, struct } from "../../../base/go-json.ts";
import type { DeferredCleanup } from "../../deferred-cleanup.ts";
import type { HostConfig } from "../../request-schemas.ts";
import { forwardingDriver } from "../drivers.ts";
import { FollowNotifier } from "../follow-notifier.ts";
import { LogForwarder } from "./forwarder.ts";
import type { LogFacts } from "./types.ts";

/** So long the receiver of a removed container's last lines may be away, ms. */
const PATIENCE_MS = 10 * 60_000;
const FILE = "forward.json";
const LOG = "log";

/** What is kept of a removed container to send its last lines. */
const remains = struct({
  driver: str,
  config: dict(str),
  facts: struct({
    ...{ id: str, name: str, imageId: str, imageName: str, command: str, created: str, tag: str },
    extra: dict(str),
  }),
});
type Remains = Decoded<typeof remains>;

export class Forwarding implements Disposable {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #leftovers: DeferredCleanup;
  readonly #all = new Set<LogForwarder>();
  readonly #stop = new AbortController();

  constructor(dir: string, clock: Clock, log: Logger, leftovers: DeferredCleanup) {
    this.#dir = dir;
    this.#clock = clock;
    this.#log = log;
    this.#leftovers = leftovers;
  }

  /** Undefined for drivers that only keep lines. */
  start(
    log: { readonly path: string; readonly growth: FollowNotifier },
    { Type, Config }: HostConfig["LogConfig"],
    facts: () => LogFacts,
  ): LogForwarder | undefined {
    const driver = forwardingDriver(Type);
    if (!driver) return undefined;
    const { path, growth } = log;
    const report = this.#log.with({ container: facts().id, driver: Type });
    const forwarder = new LogForwarder({
      path,
      growth,
      driver,
      config: Config,
      facts,
      clock: this.#clock,
      log: report,
    });
    this.#all.add(forwarder);
    return forwarder;
  }

  /** The container is being removed: call it before its files go. */
  release(driver: string, path: string, forwarder: LogForwarder): void {
    if (forwarder.hasSent(statSync(path, { throwIfNoEntry: false })?.size ?? 0)) {
      this.#end(forwarder);
      return;
    }
    const { config, facts } = forwarder;
    const place = join(this.#dir, hexId());
    try {
      mkdirSync(place, { recursive: true, mode: 0o700 });
      writeFileAtomicNoSync(join(place, FILE), JSON.stringify({ driver, config, facts } satisfies Remains));
      const name = basename(path);
      for (const file of readdirSync(dirname(path))) {
        if (file.startsWith(name)) renameSync(join(dirname(path), file), join(place, LOG + file.slice(name.length)));
      }
    } catch (error) {
      this.#log.warn("a removed container's last log lines are not sent", {
        container: facts.id,
        error: messageOf(error),
      });
      this.#end(forwarder);
      this.#leftovers.remove(place);
      return;
    }
    void this.#drain(forwarder, place);
  }

  /** Goes on with what an earlier daemon had not sent of removed containers. */
  load(): void {
    mkdirSync(this.#dir, { recursive: true, mode: 0o700 });
    for (const name of readdirSync(this.#dir)) {
      const place = join(this.#dir, name);
      try {
        const text = readFileIfAny(join(place, FILE));
        // It was killed before anything was moved there.
        if (text === undefined) {
          this.#leftovers.remove(place);
          continue;
        }
        const { driver, config, facts } = remains(parseDocument("unsent log", text), "");
        const log = { path: join(place, LOG), growth: new FollowNotifier() };
        const forwarder = this.start(log, { Type: driver, Config: config }, () => facts);
        if (!forwarder) throw new Error(`there is no log driver ${driver}`);
        void this.#drain(forwarder, place);
      } catch (error) {
        this.#leftovers.note(place, messageOf(error));
      }
    }
  }

  async #drain(forwarder: LogForwarder, place: string): Promise<void> {
    const over = new AbortController();
    const sent = forwarder.leave(join(place, LOG)).then(() => true);
    const late = sleep(this.#clock, PATIENCE_MS, AbortSignal.any([over.signal, this.#stop.signal])).then(
      () => false,
      () => undefined,
    );
    const done = await Promise.race([sent, late]);
    over.abort();
    // The next daemon goes on with it.
    if (done === undefined) return;
    if (!done) {
      this.#log.warn("a removed container's last log lines were dropped: their receiver stays away", {
        container: forwarder.facts.id,
      });
    }
    this.#end(forwarder);
    this.#leftovers.remove(place);
  }

  #end(forwarder: LogForwarder): void {
    forwarder[Symbol.dispose]();
    this.#all.delete(forwarder);
  }

  [Symbol.dispose](): void {
    this.#stop.abort();
    for (const forwarder of this.#all) this.#end(forwarder);
  }
}
