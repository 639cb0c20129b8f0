/** One line of Docker's json-file log, read; `json-file-encoder.ts` writes them. */
import type { LogEntry } from "../types.ts";

/** Undefined for a line that was cut off by a crash. */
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
