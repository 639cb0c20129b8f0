/** `skein flows`: prints the flow log. */
import { Command, Option } from "commander";
import { type Flow, flowId, type FlowReport, isRefusal, partyName, portName } from "../base/policy/flows.ts";
import { type EngineAddress, engineRequest, lines } from "../base/engine-client.ts";
import type { FlowRow, WatchLine } from "../diagnostics/watch/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { table } from "./show/table.ts";
import { ago } from "../base/time/duration.ts";
import { closedStdout, writeStderr, writeStdout } from "./output.ts";
import { printableLine } from "../base/quoting.ts";

interface FlowsOptions extends EngineFlags {
  readonly json?: boolean;
  readonly refused?: boolean;
  readonly follow?: boolean;
  readonly since?: string;
}

export function flowsCommand(): Command {
  return new Command("flows")
    .description("show the connections of the last seven days, with their verdicts; on a manager, of the whole swarm")
    .argument("[service]", "only flows from or to a service, STACK/SERVICE, STACK/* or container:NAME")
    .option("--refused", "only flows that policy refused, or would refuse without audit mode")
    .option("-f, --follow", "print new connections as they are recorded")
    .addOption(
      new Option("--since <duration>", "only flows last seen within this time, such as 10m").conflicts("follow"),
    )
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON; with --follow, one document per line")
    .action(async (service: string = "", options: FlowsOptions) => {
      const target = engineOf(options, "read");
      const query = new URLSearchParams({
        service,
        refused: `${options.refused ?? false}`,
        since: options.since ?? "",
      });
      const report = (await engineRequest(target, `/skein/v1/flows?${query}`)) as FlowReport;
      if (options.follow) return follow(target, service, report, options);
      writeStdout(options.json ? `${JSON.stringify(report, null, 2)}\n` : flowsText(report, Date.now()));
      if (!options.json) warn(report.warnings);
    });
}

const warn = (warnings: readonly string[]) =>
  writeStderr(warnings.map((warning) => `warning: ${printableLine(warning)}\n`).join(""));

const cellsOf = (flow: Flow): string[] => [
  partyName(flow.caller),
  partyName(flow.callee),
  portName(flow),
  flow.verdict,
];

export function flowsText({ flows, periods }: FlowReport, now: number): string {
  if (flows.length === 0 && periods.length === 0) {
    return "no flows: record a service with the label skein.flows=true, or with any policy label\n";
  }
  const rows = flows.map((flow) => [
    ...cellsOf(flow),
    String(flow.count),
    `${ago(Math.max(0, now - flow.last))} ago`,
    flow.network,
    flow.label,
  ]);
  rows.sort((a, b) => a.slice(0, 4).join(" ").localeCompare(b.slice(0, 4).join(" "), "en", { numeric: true }));
  return table(["CALLER", "CALLEE", "PORT", "VERDICT", "COUNT", "LAST SEEN", "NETWORK", "LABEL"], rows) || "no flows\n";
}

/** Prints each flow that was seen again, with the increase as its count. */
async function follow(target: EngineAddress, service: string, start: FlowReport, options: FlowsOptions): Promise<void> {
  const known = new Map(start.flows.map((flow) => [flowId(flow), flow]));
  let warned = start.warnings;
  warn(warned);
  const path = `/skein/v1/watch?${new URLSearchParams({ topic: service ? `flows:${service}` : "flows" })}`;
  for await (const line of lines(target, path, closedStdout)) {
    const { all, set = all ?? [] } = line as WatchLine<FlowRow>;
    for (const row of set) {
      if ("warnings" in row) {
        warn(row.warnings.filter((warning) => !warned.includes(warning)));
        warned = row.warnings;
        continue;
      }
      const { id, ...total } = row;
      const { count = 0, last = 0 } = known.get(id) ?? {};
      // Compare times and not counts: a count also changes when a node stops or resumes responding, or old records
      // expire.
      if (total.last <= last) continue;
      known.set(id, total);
      const flow = { ...total, count: Math.max(1, total.count - count) };
      if (options.refused && !isRefusal(flow)) continue;
      const text = [
        new Date(flow.last).toISOString().replace(/\.\d+/, ""),
        ...cellsOf(flow),
        `+${flow.count}`,
        flow.label,
      ];
      writeStdout(`${options.json ? JSON.stringify(flow) : printableLine(text.join("  ").trimEnd())}\n`);
    }
  }
}
