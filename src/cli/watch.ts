/** `skein watch`: streams state changes as newline-delimited JSON. */
import { Command } from "commander";
import { lines } from "../base/engine-client.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { closedStdout, writeStdout } from "./output.ts";

export function watchCommand(): Command {
  return new Command("watch")
    .description("stream state changes, one JSON document per line")
    .argument(
      "[topics...]",
      "summary (default), services, nodes, networks, placement, containers, load, usage, flows, flows:SERVICE, traffic:SERVICE, tasks:SERVICE, node:NODE",
    )
    .option(...hostOption)
    .option(...contextOption)
    .action(async (topics: string[], options: EngineFlags) => {
      const query = new URLSearchParams({ topic: topics.join(",") || "summary" });
      for await (const line of lines(engineOf(options, "read"), `/skein/v1/watch?${query}`, closedStdout)) {
        writeStdout(`${JSON.stringify(line)}\n`);
      }
    });
}
