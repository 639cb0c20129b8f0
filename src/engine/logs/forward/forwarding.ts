/**
 * Manages the host's log forwarders. The unsent logs of a removed container are moved aside and sent from there for a
 * limited time, also after a daemon restart.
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

/** How long to keep trying to send the last lines of a removed container. */
const DRAIN_TIMEOUT_MS = 10 * 60_000;
const FILE = "forward.json";
const LOG = "log";

/** The metadata stored for a removed container in order to send its last lines. */
const remains = struct({
  driver: str,
  config: dict(str),
  facts: struct({
    id: str,
    name: str,
    imageId: str,
    imageName: str,
    command: str,
    created: str,
    tag: str,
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

  /** Returns undefined for a driver that does not forward. */
  start(
    log: { readonly path: string; readonly notifier: FollowNotifier },
    { Type, Config }: HostConfig["LogConfig"],
    facts: () => LogFacts,
  ): LogForwarder | undefined {
    const driver = forwardingDriver(Type);
    if (!driver) return undefined;
    const { path, notifier } = log;
    const report = this.#log.with({ container: facts().id, driver: Type });
    const forwarder = new LogForwarder({
      path,
      notifier,
      driver,
      config: Config,
      facts,
      clock: this.#clock,
      log: report,
    });
    this.#all.add(forwarder);
    return forwarder;
  }

  /** Call this when a container is removed, before its files are deleted. */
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
      this.#log.warn("failed to preserve a removed container's last log lines; they will not be sent", {
        container: facts.id,
        error: messageOf(error),
      });
      this.#end(forwarder);
      this.#leftovers.remove(place);
      return;
    }
    void this.#drain(forwarder, place);
  }

  /** Resumes sending the logs of removed containers that the previous daemon did not finish. */
  load(): void {
    mkdirSync(this.#dir, { recursive: true, mode: 0o700 });
    for (const name of readdirSync(this.#dir)) {
      const place = join(this.#dir, name);
      try {
        const text = readFileIfAny(join(place, FILE));
        // The daemon crashed before it moved any file here.
        if (text === undefined) {
          this.#leftovers.remove(place);
          continue;
        }
        const { driver, config, facts } = remains(parseDocument("unsent log", text), "");
        const log = { path: join(place, LOG), notifier: new FollowNotifier() };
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
    const late = sleep(this.#clock, DRAIN_TIMEOUT_MS, AbortSignal.any([over.signal, this.#stop.signal])).then(
      () => false,
      () => undefined,
    );
    const done = await Promise.race([sent, late]);
    over.abort();
    // The daemon is shutting down; the next one continues.
    if (done === undefined) return;
    if (!done) {
      this.#log.warn("a removed container's last log lines were dropped: their receiver is still unreachable", {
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
