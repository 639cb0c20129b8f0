/** Assembles the command tree of `skein`. */
import { Command } from "commander";
import { invalid } from "../base/errors.ts";
import { VERSION_TEXT } from "../engine/version.ts";
import { alertsCommand } from "./alerts.ts";
import { addUsageHints } from "./args.ts";
import { completionCommand } from "./completion.ts";
import { composeCommand } from "./compose/command.ts";
import { consoleCommand } from "./console.ts";
import { deployCommand } from "./deploy/command.ts";
import { doctorCommand } from "./doctor/command.ts";
import { contextOption, type EngineFlags, hostOption } from "./engine-selection.ts";
import { addExamples } from "./examples.ts";
import { flowsCommand } from "./flows.ts";
import { forwardCommand } from "./forward.ts";
import { hostsCommand } from "./hosts/command.ts";
import { httpsCommand } from "./https.ts";
import { jobCommand } from "./jobs.ts";
import { labCommand } from "./lab.ts";
import { logsCommand } from "./logs.ts";
import { manCommand } from "./man.ts";
import { nodeCommand, rebalanceCommand } from "./moves.ts";
import { oldCopyCommand } from "./old-copies.ts";
import { policyCommand } from "./policy.ts";
import { releasesCommand, rollbackCommand } from "./releases/command.ts";
import { serviceCommand } from "./service.ts";
import { showCommand, statusCommand } from "./show/command.ts";
import { startCommand } from "./start.ts";
import { swarmCommand } from "./swarm.ts";
import { takeoverCommand } from "./takeover.ts";
import { traceCommand } from "./trace.ts";
import { versionCommand } from "./version.ts";
import { waitCommand } from "./wait.ts";
import { watchCommand } from "./watch.ts";

/** These commands act on the host where they run, whichever engine is selected. */
const localCommands = ["start", "lab", "swarm", "takeover"];

/** Passes `--host` and `--context` from before the subcommand on to it. */
function applyGlobalOptions(program: Command, command: Command): void {
  const [name = ""] = program.args;
  const isLocal = localCommands.includes(name);
  if (isLocal && process.platform !== "linux")
    throw invalid(`skein ${name} works on the host where it runs, and needs Linux`);
  for (const key of ["host", "context"] as const) {
    const value = program.opts<EngineFlags>()[key];
    if (value === undefined) continue;
    if (isLocal && !command.options.some((option) => option.name() === key))
      throw invalid(`skein ${name} works on the host where it runs, and does not accept --${key}`);
    const differs = (level: Command | null) =>
      level?.getOptionValueSource(key) === "cli" && level.getOptionValue(key) !== value;
    if (differs(command) || differs(command.parent)) throw invalid(`--${key} is given twice, with different values`);
    command.setOptionValue(key, value);
  }
}

export function createProgram(): Command {
  const program = new Command("skein")
    .enablePositionalOptions()
    .description("Inspect and manage Skein engines, and run a multi-host lab on one machine")
    .option(...hostOption)
    .option(`-c, ${contextOption[0]}`, contextOption[1])
    .hook("preAction", applyGlobalOptions)
    .commandsGroup("Daily work:")
    .addCommand(deployCommand())
    .addCommand(releasesCommand())
    .addCommand(rollbackCommand())
    .addCommand(composeCommand())
    .addCommand(statusCommand())
    .addCommand(doctorCommand())
    .addCommand(alertsCommand())
    .addCommand(waitCommand())
    .addCommand(logsCommand())
    .addCommand(forwardCommand())
    .addCommand(consoleCommand())
    .commandsGroup("Services, nodes and data:")
    .addCommand(serviceCommand())
    .addCommand(nodeCommand())
    .addCommand(jobCommand())
    .addCommand(httpsCommand())
    .addCommand(rebalanceCommand())
    .addCommand(oldCopyCommand())
    .addCommand(swarmCommand())
    .commandsGroup("Networks and diagnosis:")
    .addCommand(traceCommand())
    .addCommand(showCommand())
    .addCommand(flowsCommand())
    .addCommand(policyCommand())
    .addCommand(watchCommand())
    .commandsGroup("Setup and the lab:")
    .addCommand(hostsCommand())
    .addCommand(takeoverCommand())
    .addCommand(startCommand())
    .addCommand(labCommand())
    .commandsGroup("About this command:")
    .addCommand(versionCommand())
    .addCommand(completionCommand())
    .addCommand(manCommand())
    .helpCommand(true)
    .version(VERSION_TEXT);
  addUsageHints(program, "skein");
  addExamples(program, "skein");
  return program;
}
