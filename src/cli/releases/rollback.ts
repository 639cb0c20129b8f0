/** The steps of `skein rollback`. The managers plan and apply it, because they have the release's specs. */
import { type EngineAddress, formatAddress } from "../../base/engine-client.ts";
import { invalid } from "../../base/errors.ts";
import { list, str, struct } from "../../base/go-json.ts";
import { domainsOf } from "../../base/net/https-labels.ts";
import { shellWord } from "../../base/quoting.ts";
import { rollbackChange } from "../../base/stacks/release-event.ts";
import { loadStack, previewRollback, type RunningStack } from "../../base/stacks/running.ts";
import { type RollbackChoice, type RollbackPlan, releaseResultText, undecidedText } from "../../base/stacks/types.ts";
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import { printDomains } from "../deploy/domains.ts";
import { deployedSpec } from "../deploy/translate/inputs.ts";
import { readDecoded } from "../deploy/survey.ts";
import { asText, type NamedNodes, planDetail, planRow, publishLines, servicePlanLines } from "../deploy/plan.ts";
import { writeStdout } from "../output.ts";
import type { WaitFlags } from "../wait.ts";
import { CommandLock, planAgain } from "./command-lock.ts";
import { localMinute } from "../../base/time/local-minute.ts";

export interface RollbackFlags extends WaitFlags {
  readonly exclude?: readonly string[];
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

const nodeList = list(struct({ ID: str, Description: struct({ Hostname: str }) }));

export function rollbackLines(
  plan: RollbackPlan<PlanView>,
  networks: RunningStack["networks"],
  swarm: NamedNodes,
): string[] {
  const { number } = plan.target;
  const jobs = plan.jobsSince.join(", ");
  return [
    ...plan.contents.map(({ kind, name }) => planRow("restore", `${kind} ${name}`)),
    ...plan.services.flatMap((service) => [
      ...servicePlanLines(service, false, { networks, swarm, started: [], completing: [] }),
      ...[...new Set([...service.warnings, ...(service.writeWarnings ?? [])])].map((warning) =>
        planDetail(`warning: ${warning}`),
      ),
    ]),
    ...publishLines(plan.services),
    ...plan.cancelled.map((name) => planRow("cancel", `the pending run of ${name}, unless you --exclude it`)),
    ...plan.started.map((name) => planRow("start", `service ${name}, which a deploy has left stopped`)),
    ...plan.kept.map(({ name, reason }) => planRow("stays", `${name}: ${reason}`)),
    ...plan.missing.map((name) => planRow("absent", `${name}: it was removed, and a rollback creates no service`)),
    "",
    "Data and replica counts stay as they are, and services with data keep their volumes and constraints.",
    ...(jobs ? [`Jobs that have run since release ${number}, and are not undone: ${jobs}`] : []),
  ];
}

function refuseUndecided(
  stack: string,
  { target, undecided, services, started }: RollbackPlan,
  choice: RollbackChoice,
) {
  if (undecided.length === 0) return;
  const command = (words: readonly string[]) =>
    ["skein rollback", stack, target.number, ...words.map(shellWord)].join(" ");
  const names = undecided.map(({ name }) => name);
  const restorable = undecided.flatMap(({ name, obstacle }) => (obstacle ? [] : name));
  const all = new Set([...services.map(({ name }) => name), ...started, ...restorable]);
  const excluding = (others: readonly string[]) =>
    [...choice.excluded, ...others].flatMap((name) => ["--exclude", name]);
  const fixed = names.filter((name) => !restorable.includes(name));
  throw invalid(
    [
      ...undecided.map(undecidedText),
      "Nothing was changed.",
      `To leave ${names.length > 1 ? "them as they are" : "it as it is"}: ${command([...choice.services, ...excluding(names)])}`,
      ...(restorable.length > 0
        ? [
            `To take ${names.length > 1 ? restorable.join(" and ") : "it"} back too: ${command([...all, ...excluding(fixed)])}`,
          ]
        : []),
      ...(fixed.length > 0 ? [`To remove what cannot go back, first run: docker service rm ${fixed.join(" ")}`] : []),
    ].join("\n"),
  );
}

export async function rollBackStack(target: EngineAddress, stack: string, given: RollbackChoice, flags: RollbackFlags) {
  await using lock = new CommandLock(target, stack, "rollback");
  while (true) {
    // A waiting deploy is taken over only once the plan is accepted.
    if (!flags.dryRun) await lock.awaitTurn("probe");
    const [plan, { networks }, listed] = await Promise.all([
      previewRollback<PlanView>(target, stack, given),
      loadStack(target, stack),
      readDecoded(target, "/nodes", nodeList),
    ]);
    const nodes = listed.map(({ ID, Description }) => ({ id: ID, name: Description.Hostname || ID }));
    refuseUndecided(stack, plan, given);
    const { number, at, user, commit } = plan.target;
    const origin = [localMinute(at), user, commit && `commit ${commit}`, releaseResultText(plan.target)];
    const heading = [
      `Stack: ${stack} (${formatAddress(target)})`,
      `Back to release ${number}: ${origin.filter(Boolean).join(", ")}`,
    ];
    writeStdout(asText([...heading, "", ...rollbackLines(plan, networks, { nodes }), ""]));
    if (plan.services.length + plan.started.length + plan.cancelled.length === 0)
      return void writeStdout("Nothing needs to change.\n");
    if (flags.dryRun) return;

    await (flags.yes ? lock.awaitTurn() : lock.confirm(`Roll ${stack} back to release ${number}?`));
    const release = await lock.rollBack(given, plan.fingerprint);
    if (release) {
      await lock.storeEvent("rollback", rollbackChange(plan));
      writeStdout(`Rolling back ${stack}, as release ${release.number}\n`);
      const isReady = await lock.awaitRelease(flags, release.awaited);
      const sites = plan.services.filter(({ after }) => domainsOf(deployedSpec(after, "").Labels).length > 0);
      if (isReady)
        await printDomains(
          target,
          sites.map(({ name }) => name),
          false,
        );
      return;
    }
    planAgain(flags, "rollback");
    await lock.unlock();
  }
}
