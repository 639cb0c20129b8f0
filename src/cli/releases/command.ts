/** Defines `skein releases` and `skein rollback`. */
import { Command } from "commander";
import { listReleases } from "../../base/stacks/running.ts";
import { releaseResultText } from "../../base/stacks/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "../engine-selection.ts";
import { type OutputFlags, printJson } from "../follow.ts";
import { writeStdout } from "../output.ts";
import { table } from "../show/table.ts";
import { waitTimeoutOption } from "../wait.ts";
import { localMinute } from "../../base/time/local-minute.ts";
import type { RollbackFlags } from "./rollback.ts";

export function releasesCommand(): Command {
  return new Command("releases")
    .description("list a project's releases: who deployed what, when, and with which result")
    .argument("<project>", "the name of the project or stack")
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (stack: string, flags: EngineFlags & OutputFlags) => {
      const list = await listReleases(engineOf(flags, "read"), stack);
      if (flags.json) return void printJson(list);
      const rows = list.releases.map((release) => [
        String(release.number),
        localMinute(release.at),
        release.user,
        release.commit,
        release.changed.map((name) => (name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name)).join(", "),
        releaseResultText(release) + (release.isRestorable || release.result === "deploying" ? "" : ", not restorable"),
      ]);
      writeStdout(
        table(["RELEASE", "TIME", "USER", "COMMIT", "CHANGED", "RESULT"], rows) ||
          `${stack} has no releases; only skein deploy and the console record them\n`,
      );
    });
}

export function rollbackCommand(): Command {
  return new Command("rollback")
    .description("take a project's code back to an earlier release, and wait until it runs; needs no project files")
    .argument("<project>", "the name of the project or stack")
    .argument("[release]", "its number (default: the last good one that was not rolled back)")
    .argument("[service...]", "take only these services back")
    .option(
      "--exclude <service>",
      "leave a service as it is; may be repeated",
      (value: string, earlier: readonly string[] = []) => [...earlier, value],
    )
    .option("--dry-run", "show the plan, but change nothing")
    .option("-y, --yes", "do not ask for confirmation")
    .option(...waitTimeoutOption)
    .option(...hostOption)
    .option(...contextOption)
    .action(async (stack: string, first: string | undefined, rest: string[], flags: EngineFlags & RollbackFlags) => {
      const { rollBackStack } = await import("./rollback.ts");
      const hasNumber = first !== undefined && /^\d{1,9}$/.test(first);
      const services = first === undefined || hasNumber ? rest : [first, ...rest];
      const choice = { release: hasNumber ? Number(first) : undefined, services, excluded: flags.exclude ?? [] };
      await rollBackStack(engineOf(flags), stack, choice, flags);
    });
}
