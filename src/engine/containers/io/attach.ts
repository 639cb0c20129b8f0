/** `docker attach` and the foreground of `docker run`: a client on the stdio of the container's own process. */
import type { Writable } from "node:stream";
import { AsyncQueue } from "../../../base/async.ts";
import { conflict } from "../../../base/errors.ts";
import type { OutputChunk } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { AttachIo, AttachOptions, AttachSession, LogEntry } from "../../types.ts";
import { attributesOf } from "../event-attributes.ts";
import type { Container } from "../container.ts";
import { parseDetachKeys } from "./detach.ts";
import { Backlog, CLIENT_HIGH } from "./backpressure.ts";
import { runSession } from "./session.ts";

/**
 * Live output is listened to from the moment the session is made: `docker run` attaches before it starts, and the first
 * byte must not be lost between the answer 101 and the listener. Where the log is asked for as well, the listening begins
 * where the log ends.
 */
export function attach(ctx: EngineContext, container: Container, options: AttachOptions): AttachSession {
  const { config, state } = container.record;
  if (state.status === "paused") {
    throw conflict(`container ${container.id} is paused, unpause the container before attach`);
  }
  if (state.status === "restarting") {
    throw conflict(`container ${container.id} is restarting, wait until the container is running`);
  }
  const keys = parseDetachKeys(options.detachKeys);
  const output = new AsyncQueue<OutputChunk>();
  const backlog = new Backlog(() => container.run?.flow, CLIENT_HIGH);
  const stops: (() => void)[] = [];
  const listen = () =>
    stops.push(
      () => backlog.close(),
      container.output.on((chunk) => {
        if (!options[chunk.stream]) return;
        backlog.add(chunk.data.length);
        output.push(chunk);
      }),
      container.runs.on((what) => what === "end" && output.end()),
    );
  if (options.stream && !options.logs) listen();
  const { run: before } = container;
  const tell = (action: string) =>
    ctx.events.emit({ type: "container", action, id: container.id, attributes: attributesOf(container) });
  tell("attach");
  return {
    tty: config.Tty,
    async run(io) {
      try {
        if (options.logs) {
          const past = pastOf(container, options, io);
          if (options.stream) listen();
          if (before && container.run !== before) output.end();
          for await (const some of past) await io.writeAll(some.map(({ stream, line }) => ({ stream, data: line })));
        }
        if (!options.stream) return;
        const takesInput = options.stdin && config.OpenStdin;
        const result = await runSession({
          io,
          output,
          backlog,
          stdin: takesInput ? stdinOf(container) : undefined,
          inputEnded: (stdin) => {
            // The client of a former run.
            if (stdin !== container.run?.process.io.stdin) return;
            // With -i and no terminal the process sees end of file when its one client has no more to say.
            if (config.StdinOnce && !config.Tty) void container.run?.process.io.closeStdin().catch(() => {});
          },
          detachKeys: config.Tty && takesInput ? keys : undefined,
        });
        if (result === "detached") tell("detach");
      } finally {
        for (const stop of stops) stop();
      }
    },
  };
}

/** The stdin of the present process, or of the next one. */
function stdinOf(container: Container): Promise<Writable | undefined> {
  if (container.run) return Promise.resolve(container.run.process.io.stdin);
  return new Promise((resolve) => {
    const stop = container.runs.on(() => {
      stop();
      resolve(container.run?.process.io.stdin);
    });
  });
}

/** What the log has by now, all that was said included. */
function pastOf(container: Container, options: AttachOptions, io: AttachIo): AsyncIterable<readonly LogEntry[]> {
  container.run?.intake.finish();
  return container.log.readSome(
    { stdout: options.stdout, stderr: options.stderr, follow: false, signal: io.signal },
    container.up,
  );
}
