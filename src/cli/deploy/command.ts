/**
 * Defines the options of `skein deploy`, which deploys a Compose project to the swarm. The steps are in `deploy.ts`.
 */
import { Command, Option } from "commander";
import { contextOption, type EngineFlags, engineOf, hostOption } from "../engine-selection.ts";
import { waitTimeoutOption } from "../wait.ts";
import type { DeployFlags } from "./deploy.ts";
import { collectValues } from "../repeated-option.ts";

export function deployCommand(): Command {
  return new Command("deploy")
    .description("build a Compose project, show the plan, deploy it to the swarm, and wait until it runs")
    .option("-f, --file <path>", "a Compose file; may be repeated", collectValues)
    .option("-p, --project-name <name>", "the name of the project and its stack")
    .option(
      "--project-directory <path>",
      "the base of relative paths and of .env (default: the first file's directory)",
    )
    .option("--profile <name>", "a profile to enable; may be repeated", collectValues)
    .option("--env-file <path>", "a file of variables to use instead of .env; may be repeated", collectValues)
    .option("--switch-env-file", "accept other values from another file of variables than the last release read")
    .option("--ignore <key>", "deploy without a key that would be refused; may be repeated", collectValues)
    .option("--node-directory <path>", "the project's directory on its node; later deploys remember it")
    .option("--copy <path>", "copy a mounted path to a node that has nothing there; may be repeated", collectValues)
    .option("--use-node <path>", "use what the node has at a mounted path; may be repeated", collectValues)
    .option(
      "--overwrite <path>",
      "replace a file or directory of the node, which keeps the old one; may be repeated",
      collectValues,
    )
    .option("--pull [service...]", "pull newer images, and newer bases for builds, for these services or all")
    .option("--no-build", "build nothing; use the manager's images, or pull them")
    .option("--with-registry-auth", "store your registry credentials in the services, so that nodes pull with them")
    .option("--prune", "remove the stack's services that are no longer in the project")
    .option("--dry-run", "build and show the plan, but deploy nothing")
    .addOption(new Option("--print", "only print the translated stack file").conflicts(["dryRun", "pull"]))
    .option("-y, --yes", "do not ask for confirmation")
    .option(...waitTimeoutOption)
    .option(...hostOption)
    .option(...contextOption)
    .action(async (flags: EngineFlags & DeployFlags) => {
      const { deployProject } = await import("./deploy.ts");
      await deployProject(engineOf(flags), flags);
    });
}
