/** `skein job`: lists jobs, and starts and stops their runs. */
import { Command } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import type { JobList, JobProgress } from "../swarm/manager/deciding/jobs/types.ts";
import { withoutWaitingMark } from "../swarm/specs/start-order.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { follow, print, printJson } from "./follow.ts";
import { table } from "./show/table.ts";
import { TaskOutput } from "./task-output.ts";
import { ago } from "../base/time/duration.ts";
import { writeStderr, writeStdout } from "./output.ts";

const PATH = "/skein/v1/jobs";

const timeText = (at: number | undefined) => (at ? new Date(at).toISOString().replace(/\.\d+Z$/, "Z") : "");

export function jobTable({ jobs }: JobList, now: number): string {
  const rows = jobs.map(({ name, schedule, suspended, active, last, nextRunAt, skipped }) => {
    const run = active ?? last;
    return [
      name,
      schedule,
      timeText(run?.startedAt),
      active && last ? `${active.state} (before: ${last.state})` : (run?.state ?? "never run"),
      run ? ago(Math.max(0, (run.endedAt ?? now) - run.startedAt)) : "",
      suspended ? "suspended" : timeText(nextRunAt),
      [
        withoutWaitingMark(run?.reason ?? "").split("\n")[0],
        skipped && `skipped ${timeText(skipped.at)}: ${skipped.reason}`,
      ]
        .filter(Boolean)
        .join("; "),
    ];
  });
  return table(["NAME", "SCHEDULE", "LAST RUN", "RESULT", "DURATION", "NEXT RUN", "REASON"], rows);
}

async function request(target: EngineAddress, job: string, action: "run" | "stop"): Promise<JobProgress> {
  // This request only serves to give a clear error if the engine is Docker or an older Skein.
  await engineRequest(target, PATH);
  return (await call(target, { method: "POST", path: `${PATH}/${encodeURIComponent(job)}/${action}` })) as JobProgress;
}

const stateText = ({ name, number, state, reason }: JobProgress) =>
  `${name}, run ${number}: ${state}${reason && ` (${withoutWaitingMark(reason)})`}`;

/** Waits for a run to end. Its progress goes to standard error, which leaves standard output to the job. */
const awaitEnd = (target: EngineAddress, { serviceId, number }: JobProgress, output?: TaskOutput) =>
  follow<JobProgress>(target, `${PATH}/${serviceId}/runs/${number}`, { json: true }, (progress) => {
    output?.follow(progress.tasks);
    return progress.finished ? [] : [["state", stateText(progress)]];
  });

async function runToEnd(target: EngineAddress, started: JobProgress): Promise<void> {
  process.once("SIGINT", () => {
    writeStderr(`\nthe run continues; to end it: skein job stop ${started.name}\n`);
    process.exit(130);
  });
  const output = new TaskOutput(target, process);
  const ended = await awaitEnd(target, started, output).finally(() => output.finish());
  writeStderr(`${stateText(ended)}\n`);
  if (ended.state !== "succeeded") process.exitCode = ended.exitCode & 0xff || 1;
}

export function jobCommand(): Command {
  const command = new Command("job").description("list, run and stop jobs");
  command
    .command("ls")
    .description("list the jobs with their schedule, last result, duration and next run")
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (flags: EngineFlags & { json?: boolean }) => {
      const list = (await engineRequest(engineOf(flags, "read"), PATH)) as JobList;
      if (flags.json) printJson(list);
      else writeStdout(jobTable(list, Date.now()) || "no jobs\n");
    });
  command
    .command("run <job>")
    .description("start a run, print its logs, and exit with its status")
    .option("-d, --detach", "only start the run")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (job: string, flags: EngineFlags & { detach?: boolean }) => {
      const target = engineOf(flags);
      const started = await request(target, job, "run");
      if (flags.detach) print(`${started.name}, run ${started.number}: started`);
      else await runToEnd(target, started);
    });
  command
    .command("stop <job>")
    .description("end the active run, and wait until its tasks have stopped; the schedule continues")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (job: string, flags: EngineFlags) => {
      const target = engineOf(flags);
      print(stateText(await awaitEnd(target, await request(target, job, "stop"))));
    });
  return command;
}
