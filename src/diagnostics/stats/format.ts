/** Formats the values of services for `skein top` and the console. Pure. */
import { inLargestUnit } from "../../base/size.ts";

const short = (value: number): string => (value < 10 && value > 0 ? value.toFixed(1) : String(Math.round(value)));

/** As a percentage of one CPU, like `docker stats`. */
export const cpuText = (cpus: number): string => `${short(100 * cpus)} %`;

export function bytesText(bytes: number): string {
  const { value, unit } = inLargestUnit(bytes);
  return `${unit === "B" ? Math.round(value) : short(value)} ${unit}`;
}

export const millisecondsText = (ms: number): string => (ms < 1_000 ? `${short(ms)} ms` : `${short(ms / 1000)} s`);
