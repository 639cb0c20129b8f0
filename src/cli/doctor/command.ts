/** `skein doctor`: checks a swarm or a host, and writes support bundles. */
import { hostname } from "node:os";
import { Command } from "commander";
import { errnoOf, messageOf, SkeinError } from "../../base/errors.ts";
import { type EngineAddress, engineRequest } from "../../base/engine-client.ts";
import type { DoctorReport } from "../../diagnostics/doctor/types.ts";
import { contextOption, type EngineFlags, hostOption, selectEngine } from "../engine-selection.ts";
import { doctorText, exitStatusOf } from "./text.ts";
import { writeStderr, writeStdout } from "../output.ts";

interface DoctorOptions extends EngineFlags {
  readonly json?: boolean;
  readonly bundle?: string | true;
}

export function doctorCommand(): Command {
  return new Command("doctor")
    .description(
      "check the swarm, or a host outside one, and give a remedy for each finding; exits with 2 for warnings and 3 for errors",
    )
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .option("--bundle [file]", "also write a support archive without secrets, keys or environment values")
    .action(async (options: DoctorOptions) => {
      const { target, isDefault } = selectEngine(options, "read");
      const { report, isRunning } = await fetchReport(target, isDefault && process.platform === "linux");
      writeStdout(options.json ? `${JSON.stringify(report, null, 2)}\n` : doctorText(report));
      if (options.bundle !== undefined) {
        const { writeBundle } = await import("./bundle.ts");
        const stamp = new Date().toISOString().replace(/[-:]|\..*/g, "");
        const file = options.bundle === true ? `skein-doctor-${stamp}.tar.gz` : options.bundle;
        await writeBundle(file, report, isRunning ? target : undefined);
        writeStderr(`skein: wrote ${file}\n`);
      }
      process.exitCode = exitStatusOf(report);
    });
}

function loadActions(): Promise<typeof import("./doctor-actions.ts")> {
  // The specifier is a variable, so that the bundler does not inline the module.
  const file = `./doctor-actions.${import.meta.url.endsWith(".ts") ? "ts" : "js"}`;
  return import(file);
}

/** If the local daemon does not run, this process checks the kernel and the packages itself. */
async function fetchReport(target: EngineAddress, isLocal: boolean) {
  try {
    // The response is not validated, because the engine and the CLI share its type.
    return { report: (await engineRequest(target, "/skein/v1/doctor")) as DoctorReport, isRunning: true };
  } catch (error) {
    const isStopped = error instanceof SkeinError && ["ENOENT", "ECONNREFUSED"].includes(errnoOf(error.cause) ?? "");
    if (!isLocal || !isStopped) throw error;
    const { reportWithoutDaemon } = await loadActions();
    return { report: await reportWithoutDaemon(hostname(), messageOf(error)), isRunning: false };
  }
}
