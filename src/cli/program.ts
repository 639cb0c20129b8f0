/** Assembles the command tree of `skein`. */
import { Command } from "commander";
import { VERSION_TEXT } from "../engine/version.ts";
import { addUsageHints } from "./args.ts";
import { completionCommand } from "./completion.ts";
import { consoleCommand } from "./console.ts";
import { doctorCommand } from "./doctor/command.ts";
import { addExamples } from "./examples.ts";
import { flowsCommand } from "./flows.ts";
import { labCommand } from "./lab.ts";
import { manCommand } from "./man.ts";
import { policyCommand } from "./policy.ts";
import { nodeCommand, rebalanceCommand } from "./moves.ts";
import { oldCopyCommand } from "./old-copies.ts";
import { serviceCommand } from "./service.ts";
import { showCommand } from "./show/command.ts";
import { startCommand } from "./start.ts";
import { swarmCommand } from "./swarm.ts";
import { takeoverCommand } from "./takeover.ts";
import { traceCommand } from "./trace.ts";
import { watchCommand } from "./watch.ts";

export function createProgram(): Command {
  const program = new Command("skein")
    .enablePositionalOptions()
    .description("Inspect and manage Skein engines, and run a multi-host lab on one machine")
    .addCommand(startCommand())
    .addCommand(labCommand())
    .addCommand(consoleCommand())
    .addCommand(showCommand())
    .addCommand(traceCommand())
    .addCommand(doctorCommand())
    .addCommand(watchCommand())
    .addCommand(flowsCommand())
    .addCommand(policyCommand())
    .addCommand(serviceCommand())
    .addCommand(nodeCommand())
    .addCommand(oldCopyCommand())
    .addCommand(rebalanceCommand())
    .addCommand(swarmCommand())
    .addCommand(takeoverCommand())
    .addCommand(completionCommand())
    .addCommand(manCommand())
    .version(VERSION_TEXT);
  addUsageHints(program, "skein");
  addExamples(program, "skein");
  return program;
}
