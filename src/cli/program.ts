/** Assembles the command tree of `skein`. */
import { Command } from "commander";
import { invalid } from "../base/errors.ts";
import { VERSION_TEXT } from "../engine/version.ts";
import { addUsageHints } from "./args.ts";
import { contextOption, type EngineFlags, hostOption } from "./engine-selection.ts";
import { addExamples } from "./examples.ts";

const groups: Record<string, Record<string, () => Promise<Command>>> = {
  "Daily work:": {
    deploy: async () => (await import("./deploy/command.ts")).deployCommand(),
    releases: async () => (await import("./releases/command.ts")).releasesCommand(),
    rollback: async () => (await import("./releases/command.ts")).rollbackCommand(),
    compose: async () => (await import("./compose/command.ts")).composeCommand(),
    status: async () => (await import("./show/command.ts")).statusCommand(),
    top: async () => (await import("./top.ts")).topCommand(),
    doctor: async () => (await import("./doctor/command.ts")).doctorCommand(),
    alerts: async () => (await import("./alerts.ts")).alertsCommand(),
    wait: async () => (await import("./wait.ts")).waitCommand(),
    logs: async () => (await import("./logs.ts")).logsCommand(),
    forward: async () => (await import("./forward.ts")).forwardCommand(),
    console: async () => (await import("./console.ts")).consoleCommand(),
  },
  "Services, nodes and data:": {
    service: async () => (await import("./service.ts")).serviceCommand(),
    node: async () => (await import("./moves.ts")).nodeCommand(),
    job: async () => (await import("./jobs.ts")).jobCommand(),
    https: async () => (await import("./https.ts")).httpsCommand(),
    rebalance: async () => (await import("./moves.ts")).rebalanceCommand(),
    "old-copy": async () => (await import("./old-copies.ts")).oldCopyCommand(),
    swarm: async () => (await import("./swarm.ts")).swarmCommand(),
  },
  "Networks and diagnosis:": {
    trace: async () => (await import("./trace.ts")).traceCommand(),
    show: async () => (await import("./show/command.ts")).showCommand(),
    flows: async () => (await import("./flows.ts")).flowsCommand(),
    policy: async () => (await import("./policy.ts")).policyCommand(),
    watch: async () => (await import("./watch.ts")).watchCommand(),
  },
  "Setup and the lab:": {
    hosts: async () => (await import("./hosts/command.ts")).hostsCommand(),
    takeover: async () => (await import("./takeover.ts")).takeoverCommand(),
    start: async () => (await import("./start.ts")).startCommand(),
    lab: async () => (await import("./lab.ts")).labCommand(),
  },
  "About this command:": {
    version: async () => (await import("./version.ts")).versionCommand(),
    completion: async () => (await import("./completion.ts")).completionCommand(),
    man: async () => (await import("./man.ts")).manCommand(),
  },
};

/** These commands act on the host where they run, whichever engine is selected. */
const localCommands = ["start", "lab", "swarm backup", "swarm restore", "takeover"];

/** Passes `--host` and `--context` from before the subcommand on to it. */
function applyGlobalOptions(program: Command, command: Command): void {
  const [group] = program.args;
  const name = localCommands.find((local) => local === group || local === `${group} ${command.name()}`);
  if (name && process.platform !== "linux")
    throw invalid(`skein ${name} works on the host where it runs, and needs Linux`);
  for (const key of ["host", "context"] as const) {
    const value = program.opts<EngineFlags>()[key];
    if (value === undefined) continue;
    if (name && !command.options.some((option) => option.name() === key))
      throw invalid(`skein ${name} works on the host where it runs, and does not accept --${key}`);
    const differs = (level: Command | null) =>
      level?.getOptionValueSource(key) === "cli" && level.getOptionValue(key) !== value;
    if (differs(command) || differs(command.parent)) throw invalid(`--${key} is given twice, with different values`);
    command.setOptionValue(key, value);
  }
}

/** If `invoked` names a subcommand, the others are left out, because loading them takes longer than most commands. */
export async function createProgram(invoked = ""): Promise<Command> {
  const program = new Command("skein")
    .enablePositionalOptions()
    .description("Inspect and manage Skein engines, and run a multi-host lab on one machine")
    .option(...hostOption)
    .option(`-c, ${contextOption[0]}`, contextOption[1])
    .hook("preAction", applyGlobalOptions);
  const describesOthers = invoked === "completion" || invoked === "man";
  const isAlone = !describesOthers && Object.values(groups).some((commands) => Object.hasOwn(commands, invoked));
  for (const [heading, commands] of Object.entries(groups)) {
    program.commandsGroup(heading);
    for (const [name, load] of Object.entries(commands))
      if (!isAlone || name === invoked) program.addCommand(await load());
  }
  program.helpCommand(true).version(VERSION_TEXT);
  addUsageHints(program, "skein");
  addExamples(program, "skein");
  return program;
}
