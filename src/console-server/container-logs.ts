/** Reads one container's log from the Engine API, and converts it to the line records that the console's page shows. */
import { type EngineAddress, sendRequest } from "../base/engine-client.ts";
import { lineSearch } from "../base/log-text.ts";
import { OutputCutter } from "../base/output-cutter.ts";

interface LogRequest {
  readonly container: string;
  /** The display name. */
  readonly name: string;
  readonly node: string;
  readonly search: string;
  readonly tail: string;
  /** A Unix time, or "". */
  readonly since: string;
  readonly follow: boolean;
}

export async function* containerLines(target: EngineAddress, request: LogRequest, signal: AbortSignal) {
  const { container, follow, name, node, search, tail } = request;
  const query = new URLSearchParams({ stdout: "1", stderr: "1", timestamps: "1", follow: follow ? "1" : "0", tail });
  if (request.since) query.set("since", request.since);
  const path = `/containers/${encodeURIComponent(container)}/logs?${query}`;
  const response = await sendRequest(target, { path, signal });
  const cutter = new OutputCutter(String(response.headers["content-type"]).includes("multiplexed"));
  const isMatch = lineSearch(search);
  try {
    for await (const part of response) {
      for (const { stream, text } of cutter.add(part)) {
        const space = text.indexOf(" ");
        const line = text.slice(space + 1);
        if (!isMatch(line)) continue;
        yield { time: Date.parse(text.slice(0, space)), stream, service: name, slot: 0, task: "", node, line };
      }
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
