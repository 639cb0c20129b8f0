/** Decodes one line of Docker's json-file log format. `json-file-encoder.ts` is the encoder. */
import type { LogEntry } from "../types.ts";

/** Returns undefined for a line that a crash truncated. */
export function decodeEntry(text: string): LogEntry | undefined {
  try {
    const value: unknown = JSON.parse(text);
    if (typeof value !== "object" || value === null) return undefined;
    if (!("log" in value) || typeof value.log !== "string") return undefined;
    const time = "time" in value && typeof value.time === "string" ? value.time : "";
    const stream = "stream" in value && value.stream === "stderr" ? "stderr" : "stdout";
    return { stream, line: Buffer.from(value.log), time };
  } catch {
    return undefined;
  }
}
