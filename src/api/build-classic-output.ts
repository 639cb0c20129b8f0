/**
 * Formats build events as classic builder output: "Step 2/5 : RUN make", the command's output, "Successfully built …".
 * Stages run in parallel, but their output is printed sequentially, in Dockerfile order.
 */
import { AsyncQueue } from "../base/async.ts";
import { shortId } from "../base/id.ts";
import { familiar } from "../base/image-reference.ts";
import { DockerfileError } from "../builder/dockerfile/lines.ts";
import { BuildFailure } from "../builder/failure.ts";
import type { BuildEvent, Builder, BuildRequest, BuildStep } from "../builder/types.ts";
import type { Json } from "../engine/types.ts";

/** Maximum bytes buffered for a step that is waiting to be printed. Further output is dropped. */
const MAX_BUFFERED_BYTES = 2 * 1024 * 1024;

/** Backpressure threshold: commands block once this many documents (up to 64 KiB each) are queued for the client. */
const MAX_QUEUED_DOCUMENTS = 32;

const line = (stream: string): Json => ({ stream });
const short = (id: string): string => shortId(id.replace("sha256:", ""));

export async function* buildLines(
  builder: Builder,
  request: BuildRequest,
  { quiet }: { readonly quiet: boolean },
): AsyncGenerator<Json> {
  const queue = new AsyncQueue<Json>();
  const lines = new Lines((document) => quiet || queue.push(document));
  let caughtUp: PromiseWithResolvers<void> | undefined;
  const drained = () => {
    if (queue.length > MAX_QUEUED_DOCUMENTS) caughtUp ??= Promise.withResolvers();
    return caughtUp?.promise;
  };
  builder
    .build({ ...request, drained }, (event) => lines.add(event))
    .then(({ image }) => {
      lines.end();
      if (!image) return;
      if (quiet) queue.push(line(`${image.id}\n`));
      else {
        queue.push(line(` ---> ${short(image.id)}\n`));
        queue.push({ aux: { ID: image.id } });
        queue.push(line(`Successfully built ${short(image.id)}\n`));
        for (const name of image.names) queue.push(line(`Successfully tagged ${familiar(name)}\n`));
      }
    })
    .then(
      () => queue.end(),
      (error: unknown) => {
        lines.end();
        if (error instanceof DockerfileError) return queue.fail(error.placed);
        if (!(error instanceof BuildFailure)) return queue.fail(error);
        const { command, exitCode } = error;
        const message = `The command '${command.join(" ")}' returned a non-zero code: ${exitCode}`;
        queue.push({ errorDetail: { code: exitCode, message }, error: message });
        queue.end();
      },
    );
  for await (const document of queue) {
    yield document;
    if (queue.length > 0) continue;
    caughtUp?.resolve();
    caughtUp = undefined;
  }
}

interface BufferedStep {
  readonly step: BuildStep;
  readonly lines: Json[];
  size: number;
  ended: boolean;
  container?: string;
}

class Lines {
  readonly #print: (document: Json) => void;
  readonly #steps = new Map<string, BufferedStep>();
  /** Steps in Dockerfile order. The first one is currently being printed. */
  #waiting: BufferedStep[] = [];
  #begun: BufferedStep | undefined;

  constructor(say: (document: Json) => void) {
    this.#print = say;
  }

  add(event: BuildEvent): void {
    switch (event.kind) {
      case "steps":
        for (const step of event.steps) {
          if (!step.instruction) continue;
          const held: BufferedStep = { step, lines: [], size: 0, ended: false };
          this.#steps.set(step.id, held);
          this.#waiting.push(held);
        }
        this.#advance();
        return;
      case "container": {
        const held = this.#steps.get(event.step);
        if (held) held.container = event.id;
        this.#output(event.step, line(` ---> Running in ${shortId(event.id)}\n`));
        return;
      }
      case "output": {
        const text = Buffer.from(event.data).toString("utf8");
        this.#output(event.step, line(event.stream === "stderr" ? `\u001b[91m${text}\u001b[0m` : text));
        return;
      }
      case "progress": {
        const { id, action, current, total } = event;
        // Only base image progress is printed; the client reports the context transfer itself.
        if (this.#steps.has(event.step) || action === "transferring context") return;
        const status = action.charAt(0).toUpperCase() + action.slice(1);
        this.#print({ status, id, progressDetail: total > 0 ? { current, total } : {} });
        return;
      }
      case "ended": {
        const held = this.#steps.get(event.step);
        if (!held) return;
        if (event.cached && !event.image) this.#output(event.step, line(" ---> Using cache\n"));
        if (held.container)
          this.#output(event.step, line(`Removing intermediate container ${shortId(held.container)}\n`));
        if (event.image) this.#output(event.step, line(` ---> ${short(event.image)}\n`));
        held.ended = true;
        this.#advance();
        return;
      }
      case "warning":
        this.#print(line(`[Warning] ${event.text}\n`));
        return;
      case "started":
        return;
    }
  }

  #output(step: string, document: Json): void {
    const held = this.#steps.get(step);
    if (!held) return;
    if (held === this.#begun) {
      this.#print(document);
      return;
    }
    held.size += JSON.stringify(document).length;
    if (held.size <= MAX_BUFFERED_BYTES) held.lines.push(document);
  }

  /** Prints the steps at the head of the queue. */
  #advance(): void {
    for (let [first] = this.#waiting; first; [first] = this.#waiting) {
      if (this.#begun !== first) {
        const { index, total, text } = first.step.instruction ?? { index: 0, total: 0, text: "" };
        this.#print(line(`Step ${index}/${total} : ${text}\n`));
        this.#begun = first;
        for (const document of first.lines.splice(0)) this.#print(document);
      }
      if (!first.ended) return;
      this.#waiting.shift();
    }
  }

  /** Flushes the buffered output of the remaining steps, which may include an error. */
  end(): void {
    for (const { lines } of this.#waiting) for (const document of lines.splice(0)) this.#print(document);
    this.#waiting = [];
  }
}
