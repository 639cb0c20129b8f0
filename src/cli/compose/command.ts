/** Defines `skein compose`: Compose's daily commands, for a project that `skein deploy` has put on the swarm. */
import { Command, InvalidArgumentError, Option } from "commander";
import { invalid } from "../../base/errors.ts";
import type { ComposeFlags } from "../deploy/compose.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "../engine-selection.ts";
import type { DownFlags } from "./down.ts";
import type { LifecycleFlags } from "./lifecycle.ts";
import type { RunFlags } from "./run-request.ts";
import { collectValues } from "../repeated-option.ts";
const hidden = (flags: string) => new Option(flags).hideHelp();

function parseSeconds(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError("expected a number of seconds");
  return Number(text);
}

const stopTimeoutOption = [
  "-t, --timeout <seconds>",
  "kill a process after this long, instead of its grace period",
  parseSeconds,
] as const;

const NO_TRAFFIC = "a one-off gets no ports or traffic";
const IMAGE_IS_DEPLOYED = "a one-off runs the deployed image; run skein deploy first";

/** The options of Compose that these commands lack, with the reasons. Some values ask for nothing that is lacking. */
const lackingOptions: Record<string, readonly (readonly [flags: string, reason: string, accepted?: string[]])[]> = {
  compose: [
    ["--all-resources", "only services are selected"],
    ["--ansi <when>", "the output has no control characters", ["never", "auto"]],
    ["--compatibility", "the swarm applies the deploy section itself"],
    ["--parallel <count>", "services are handled in parallel, in the order of their dependencies", ["-1"]],
    ["--progress <type>", "the progress is plain text", ["auto", "plain"]],
  ],
  down: [["--rmi <type>", "remove unused images with docker image prune"]],
  run: [
    ["--build", IMAGE_IS_DEPLOYED],
    ["--pull <policy>", IMAGE_IS_DEPLOYED, ["missing", "never", "policy"]],
    ["--env-from-file <path>", "export the variables, and pass each with -e NAME"],
    ["-p, --publish <port>", NO_TRAFFIC],
    ["-P, --service-ports", NO_TRAFFIC],
    ["--use-aliases", NO_TRAFFIC],
    ["--remove-orphans", "use skein deploy --prune"],
  ],
};

/** Adds the options that all levels have, and those that are refused. */
function withCommonOptions(command: Command): Command {
  const lacking = [...(lackingOptions[command.name()] ?? []), ["--dry-run", "these commands have no preview"] as const];
  for (const [flags, reason, accepted] of lacking) {
    const option = hidden(flags).argParser((value: string | undefined) => {
      if (value !== undefined && accepted?.includes(value)) return value;
      throw invalid(`skein compose does not support ${option.long}${accepted ? ` ${value}` : ""}: ${reason}`);
    });
    command.addOption(option);
  }
  return command.option(...hostOption).option(...contextOption);
}

function runCommand(): Command {
  return withCommonOptions(new Command("run"))
    .description("run one command with a service's image, variables, secrets, networks and data")
    .argument("<service>")
    .argument("[command...]")
    .passThroughOptions()
    .option("--rm", "remove the one-off when it ends, instead of an hour later")
    .option("-d, --detach", "print the one-off's name, and leave it running")
    .option("-T, --no-TTY", "allocate no terminal (default: one if this command has one)")
    .option("-e, --env <name=value>", "set a variable; may be repeated", collectValues)
    .option("-u, --user <user>", "run as this user")
    .option("-w, --workdir <path>", "the working directory")
    .option("--entrypoint <command>", "replace the entrypoint")
    .option(
      "-v, --volume <source:target>",
      "also mount a volume, or a path of this manager; may be repeated",
      collectValues,
    )
    .option("-l, --label <name=value>", "set a label of the container; may be repeated", collectValues)
    .option("--cap-add <capability>", "add a capability; may be repeated", collectValues)
    .option("--cap-drop <capability>", "drop a capability; may be repeated", collectValues)
    .option("--name <name>", "the name of the one-off")
    .option("--no-deps", "do not start the services that it depends on")
    .option("-q, --quiet", "print no progress")
    .addOption(hidden("-i, --interactive"))
    .addOption(hidden("--interactive=false"))
    .addOption(hidden("-t, --tty"))
    .addOption(hidden("--no-tty"))
    .addOption(hidden("--quiet-build"))
    .addOption(hidden("--quiet-pull"))
    .action(async (service: string, words: string[], _flags, command: Command) => {
      const flags = command.optsWithGlobals<EngineFlags & ComposeFlags & RunFlags>();
      const { runOneOff } = await import("./run.ts");
      process.exitCode = await runOneOff(engineOf(flags), service, words, flags);
    });
}

const descriptions = {
  stop: "stop services until the next start or deploy, and wait until their processes have ended",
  start: "start services and their dependencies, and wait until they run",
  restart: "replace the tasks of services with the same version, and wait until they run",
};

function lifecycleCommand(action: keyof typeof descriptions): Command {
  const command = withCommonOptions(new Command(action)).description(descriptions[action]).argument("[service...]");
  if (action !== "start") command.option(...stopTimeoutOption);
  if (action === "restart") command.option("--no-deps", "do not restart the services that depend on them");
  if (action === "start") {
    command.addOption(hidden("--wait"));
    command.option("--wait-timeout <seconds>", "give up after this long; 0 for no limit (default: 600)", parseSeconds);
  }
  return command.action(async (services: string[]) => {
    const flags = command.optsWithGlobals<EngineFlags & ComposeFlags & LifecycleFlags>();
    const { changeProject } = await import("./lifecycle.ts");
    await changeProject(engineOf(flags), action, services, flags);
  });
}

function downCommand(): Command {
  return withCommonOptions(new Command("down"))
    .description(
      "remove the project's services, networks, secrets and configs, and wait until its processes have ended",
    )
    .option("-v, --volumes", "also list the project's volumes on all nodes, ask, and permanently delete them")
    .option("-y, --yes", "do not ask for confirmation")
    .option(...stopTimeoutOption)
    .addOption(hidden("--remove-orphans"))
    .action(async (_flags, command: Command) => {
      const flags = command.optsWithGlobals<EngineFlags & ComposeFlags & DownFlags>();
      const { takeDown } = await import("./down.ts");
      await takeDown(engineOf(flags), flags);
    });
}

export function composeCommand(): Command {
  return withCommonOptions(new Command("compose"))
    .description("run a command in a deployed Compose project, or stop, start, restart or remove its services")
    .enablePositionalOptions()
    .option("-f, --file <path>", "a Compose file; may be repeated", collectValues)
    .option("-p, --project-name <name>", "the name of the project and its stack")
    .option(
      "--project-directory <path>",
      "the base of relative paths and of .env (default: the first file's directory)",
    )
    .option("--profile <name>", "a profile to enable; may be repeated", collectValues)
    .option("--env-file <path>", "a file of variables to use instead of .env; may be repeated", collectValues)
    .addCommand(runCommand())
    .addCommand(lifecycleCommand("stop"))
    .addCommand(lifecycleCommand("start"))
    .addCommand(lifecycleCommand("restart"))
    .addCommand(downCommand());
}
