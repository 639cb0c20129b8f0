/** Converts builder events to BuildKit status updates: vertexes, their progress and their logs. */
import { createHash } from "node:crypto";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type Timestamp, timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type StatusResponse, StatusResponseSchema, type VertexSchema } from "#proto/docker/buildkit/control_pb.js";
import type { BuildEvent, BuildStep } from "../types.ts";

/** Maximum output that is retained and sent per step. */
const LOG_LIMIT = 2 * 1024 * 1024;
/** Minimum interval between progress updates. */
const PROGRESS_INTERVAL_MS = 100;
const CLIPPED = "[output clipped, log limit 2MiB reached]\n";

type Progress = Extract<BuildEvent, { kind: "progress" }>;

interface Vertex {
  readonly digest: string;
  readonly step: BuildStep;
  started?: Timestamp;
  logged: number;
  /** Transfers in progress, by ID. */
  readonly open: Map<string, Progress>;
  reportedAt: number;
}

const statusOf = ({ id, action, current, total, startedAt }: Progress) => ({
  id: action.startsWith("transferring ") ? `${action}:` : id,
  name: action,
  current: BigInt(current),
  total: BigInt(total),
  started: timestampFromMs(startedAt),
});

export class StatusLines {
  readonly #build: string;
  readonly #vertexes = new Map<string, Vertex>();
  /** Dockerfile warnings are attached to the step that loaded the Dockerfile. */
  #source = "";

  /**
   * `build` is the build's name. It is part of each vertex digest, because clients display several builds at once and
   * merge vertexes that have the same digest.
   */
  constructor(build: string) {
    this.#build = build;
  }

  #digestOf(step: string): string {
    return `sha256:${createHash("sha256").update(`${this.#build} ${step}`).digest("hex")}`;
  }

  add(event: BuildEvent): StatusResponse | undefined {
    const status = this.#of(event);
    return status && create(StatusResponseSchema, status);
  }

  #of(event: BuildEvent): MessageInitShape<typeof StatusResponseSchema> | undefined {
    switch (event.kind) {
      case "steps":
        return {
          vertexes: event.steps.map((step) => {
            const vertex = { digest: this.#digestOf(step.id), step, logged: 0, open: new Map(), reportedAt: 0 };
            this.#vertexes.set(step.id, vertex);
            if (this.#source === "") this.#source = step.id;
            return this.#toMessage(vertex);
          }),
        };
      case "started": {
        const vertex = this.#vertexes.get(event.step);
        if (!vertex) return undefined;
        vertex.started = timestampFromMs(event.at);
        return { vertexes: [this.#toMessage(vertex)] };
      }
      case "ended": {
        const vertex = this.#vertexes.get(event.step);
        if (!vertex) return undefined;
        const completed = timestampFromMs(event.at);
        vertex.started ??= completed;
        const { error = "" } = event;
        // A base image that is already present does not count as a cached step.
        const cached = event.cached && event.image === undefined;
        const open = [...vertex.open.values()];
        vertex.open.clear();
        return {
          vertexes: [{ ...this.#toMessage(vertex), completed, cached, error }],
          statuses: open.map((progress) => ({
            ...statusOf(progress),
            vertex: vertex.digest,
            timestamp: completed,
            completed,
          })),
        };
      }
      case "output": {
        const vertex = this.#vertexes.get(event.step);
        if (!vertex || vertex.logged > LOG_LIMIT) return undefined;
        vertex.logged += event.data.length;
        const clipped = vertex.logged > LOG_LIMIT;
        const msg = clipped ? Buffer.from(CLIPPED) : event.data;
        const stream = event.stream === "stdout" && !clipped ? 1n : 2n;
        return { logs: [{ vertex: vertex.digest, timestamp: timestampFromMs(event.at), stream, msg }] };
      }
      case "progress": {
        const vertex = this.#vertexes.get(event.step);
        if (!vertex) return undefined;
        const { id, endedAt } = event;
        if (endedAt === undefined) vertex.open.set(id, event);
        else vertex.open.delete(id);
        const now = Date.now();
        if (endedAt === undefined && now - vertex.reportedAt < PROGRESS_INTERVAL_MS) return undefined;
        vertex.reportedAt = now;
        const timestamp = timestampFromMs(endedAt ?? now);
        const ended = endedAt === undefined ? {} : { completed: timestamp };
        return { statuses: [{ ...statusOf(event), vertex: vertex.digest, timestamp, ...ended }] };
      }
      case "warning": {
        const { text, detail, url = "", line, step = this.#source } = event;
        const place = line === undefined ? [] : [{ start: { line }, end: { line } }];
        return {
          warnings: [
            {
              vertex: this.#digestOf(step),
              level: 1n,
              short: Buffer.from(text),
              url,
              ranges: place,
              detail: detail.map((paragraph) => Buffer.from(paragraph)),
            },
          ],
        };
      }
      case "container":
        return undefined;
    }
  }
  #toMessage({ digest, step, started }: Vertex): MessageInitShape<typeof VertexSchema> {
    const inputs = step.inputs.map((input) => this.#digestOf(input));
    return { digest, name: step.name, inputs, ...(started && { started }) };
  }
}
