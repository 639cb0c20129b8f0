/** Options of local networks: how often a wire is told of an address that has come. Names, ranges and words are Docker's. */
import { invalid } from "../../base/errors.ts";

type Options = Readonly<Record<string, string>>;

interface Whole {
  readonly name: string;
  readonly least: number;
  readonly most: number;
  readonly usual: number;
}

const times: Whole = { name: "com.docker.network.advertise_addr_nmsgs", least: 0, most: 3, usual: 3 };
const pause: Whole = { name: "com.docker.network.advertise_addr_ms", least: 100, most: 2000, usual: 1000 };

function given(options: Options, { name, least, most }: Whole): number | undefined {
  const value = /^[+-]?\d+$/.test(options[name] ?? "") ? Number(options[name]) : Number.NaN;
  return value >= least && value <= most ? value : undefined;
}

export function checkAdvertising(options: Options): void {
  for (const option of [times, pause]) {
    if (options[option.name] === undefined || given(options, option) !== undefined) continue;
    throw invalid(`${option.name} must be in the range ${option.least} to ${option.most}`);
  }
}

/** A stored network may have any words there. */
export const advertisingOf = (options: Options): { times: number; pauseMs: number } => ({
  times: given(options, times) ?? times.usual,
  pauseMs: given(options, pause) ?? pause.usual,
});
