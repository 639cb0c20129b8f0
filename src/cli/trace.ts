/** `skein trace`: sends probes along a path and says why it is broken. */
import { Command } from "commander";
import { engineRequest } from "../base/engine-client.ts";
import type { Trace, TraceStep } from "../diagnostics/trace/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { writeStdout } from "./output.ts";
import { withPrintableLines } from "../base/quoting.ts";

const exitCodes = { ok: 0, broken: 1, unknown: 2 };
const outcomes = { ok: "no faults found", broken: "unreachable", unknown: "not verified" };

export function traceCommand(): Command {
  return new Command("trace")
    .description("send a probe along a network path, and show where and why it fails")
    .argument("<from>", 'source: a service, task, container or node, or "outside" for a client of a published port')
    .argument("<to>", "destination: NAME or ADDRESS, with an optional :PORT or :PORT/udp")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .action(async (from: string, to: string, options: EngineFlags & { json?: boolean }) => {
      const path = `/skein/v1/trace?${new URLSearchParams({ from, to })}`;
      const trace = (await engineRequest(engineOf(options, "read"), path)) as Trace;
      writeStdout(options.json ? `${JSON.stringify(trace, null, 2)}\n` : traceText(withPrintableLines(trace)));
      process.exitCode = exitCodes[trace.verdict.status];
    });
}

/** Formats a trace. Of the branches with the same outcome and cause, only the first is shown step by step. */
export function traceText({ steps, ways, notes, verdict }: Trace): string {
  const shown = new Set([...Map.groupBy(ways, (way) => way.verdict.cause).values()].map(([first]) => first));
  const all = [...steps, ...[...shown].flatMap((way) => way?.steps ?? [])];
  const width = Math.max(0, ...all.map(({ where }) => where.length));
  const lines = (some: readonly TraceStep[]) =>
    some.map(({ where, what, ok }) => `${ok ? "  " : "! "}${where.padEnd(width)}  ${what}\n`).join("");
  const title = ({ target, address, share, verdict: { status } }: Trace["ways"][number]) => {
    const part = ways.length > 1 ? `, ${Math.round(share * 100)} %` : "";
    return `${target === address ? address : `${target} (${address})`}${part}: ${outcomes[status]}\n`;
  };
  const blocks = [
    lines(steps),
    ...ways.flatMap((way) => (shown.has(way) ? [title(way) + lines(way.steps)] : [])),
    ways.flatMap((way) => (shown.has(way) ? [] : [title(way)])).join(""),
    notes.map((note) => `note: ${note}\n`).join(""),
    `${verdict.sentence}\n`,
  ];
  return blocks.filter(Boolean).join("\n");
}
