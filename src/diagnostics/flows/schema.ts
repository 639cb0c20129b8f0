/** Parses flows from disk and from other nodes. Entries that this version does not understand are skipped. */
import * as z from "zod";
import { parseIfMatching } from "../../base/untrusted-schema.ts";

const party = z.union([
  z.object({ kind: z.literal("service"), name: z.string(), stack: z.string() }),
  z.object({ kind: z.literal("container"), name: z.string() }),
  z.object({ kind: z.enum(["address", "name"]), name: z.string() }),
  z.object({ kind: z.literal("others"), name: z.literal("") }),
]);

const seen = { first: z.number(), last: z.number() };

const flow = z.object({
  caller: party,
  callee: party,
  network: z.string(),
  protocol: z.enum(["tcp", "udp", "sctp", "ping", "dns", "other"]),
  port: z.number(),
  verdict: z.enum(["allowed", "audited", "refused", "dropped", "sent"]),
  label: z.string(),
  count: z.number(),
  ...seen,
});

const period = z.object({ service: z.string(), direction: z.enum(["from", "to"]), ...seen });

/** Bounds the parsing work. No genuine response or file has this many entries. */
const MAX_ENTRIES = 200_000;

const listOf = <T>(item: z.ZodType<T>) =>
  z
    .array(z.unknown())
    .max(MAX_ENTRIES, { abort: true })
    .transform((items) => items.flatMap((entry) => parseIfMatching(item, entry) ?? []));

const common = { flows: listOf(flow), periods: listOf(period), lost: z.number() };

export const dayFile = z.object({ ...common, lostAt: z.number() });
export const nodeReport = z.object({ ...common, warnings: z.array(z.string()) });
