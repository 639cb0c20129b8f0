/** One deliberate fault for each clause of the rules of a rollout. `mutate.ts --rules` checks that a default seed finds each. */

export interface RuleMutation {
  readonly clause: string;
  /** Below `src/swarm/manager/deciding`. */
  readonly file: string;
  /** An expression without side effects, and what replaces its first occurrence. */
  readonly from: string;
  readonly to: string;
  /** The seed that found it last time, which is tried first. A negative one is that of a comparison. */
  readonly seed?: number;
}

const RECORD = "records/rollout.ts";
const TRIAL = "plan/rollouts/trial.ts";
const BATCH = "plan/rollouts/batch.ts";
const KEPT = "plan/rollouts/earlier-version.ts";
const STARTED = "plan/rollouts/started-data.ts";
const TARGET = "plan/rollouts/rollback-target.ts";
const BUDGET = "plan/slots/budget.ts";
const RUN = "plan/updates/update-run.ts";
const NEXT_ROLLOUT = "{ ...continuedRollout(specVersion, last), begun: false, failed: false, heldBack: false }";
const CANNOT_BE_KEPT = "hasStoppedWorking(model, world) || !canRunAgain(model, world)";

const mutation = (clause: string, file: string, from: string, to: string, seed?: number): RuleMutation => ({
  clause,
  file,
  from,
  to,
  ...(seed && { seed }),
});

export const ruleMutations: readonly RuleMutation[] = [
  mutation("1: a task must run for the monitor period", TRIAL, "trialMs(world.service)", "500", 3),
  mutation(
    "1: at most 60 s",
    RECORD,
    "Math.min(durationMs(spec?.update?.monitor, UPDATE_MONITOR_MS), MAX_TRIAL_MS)",
    "durationMs(spec?.update?.monitor, UPDATE_MONITOR_MS)",
    7,
  ),
  mutation(
    "1: even while paused",
    TRIAL,
    "hasAnyPassed(running, world)",
    "service.updateStatus?.state !== 2 && actual",
    11,
  ),
  mutation("1: it passes if it completes", RECORD, "isUpdateCompleted(service)", "false", 15),
  mutation("1: it passes if a task exits with 0", TRIAL, "stateOf(task) === TaskState.COMPLETE", "false", 19),
  mutation(
    "1: but only if no slot is outdated",
    TRIAL,
    "isEverywhere && tasks.some((task) => stateOf(task) === TaskState.COMPLETE)",
    "tasks.some((task) => stateOf(task) === TaskState.COMPLETE)",
    23,
  ),
  mutation(
    "1: passing is final",
    RECORD,
    "continues ? continuedRollout(specVersion, last) : nextRollout(specVersion, last)",
    "{ ...actual, passed: false }",
    27,
  ),
  mutation("1: passing ends rules 2 and 4", RECORD, "!rollout.passed", "true", 11),
  mutation("2: the batch holds parallelism slots", BUDGET, "taken < parallelism", "taken <= parallelism", 3),
  mutation("2: plus tolerated failures", BUDGET, "!run.hasFailed(slot)", "true", 31),
  mutation("2: the next rollout inherits the batch", RECORD, NEXT_ROLLOUT, "{ ...actual, batch: [] }", 3),
  mutation("2: every exit in the batch is a failure", RUN, "slotsAwaitingTrial(slots, world).length > 0", "false", 23),
  mutation("2: each deploy retries the batch", BATCH, "!slots.some(isRetried)", "true", 35),
  mutation("2: scaling resumes nothing", RECORD, "onlyScales(service, next, view)", "false", 3),
  mutation(
    "2: a slot out of reach leaves the batch",
    BATCH,
    "getsNewTask(world.node(slot.place.nodeId), world.service)",
    "true",
    39,
  ),
  mutation("3: broken slots go first", BUDGET, "!isWorking(slot, world)", "false", 127),
  mutation("3: they do not join the batch", "plan/service.ts", "!isWorking(slot, world)", "false", 43),
  mutation("3: their failures wait for the working slots", RUN, "turn.wasBroken", "false", 43),
  mutation("3: and then count", RUN, "deferred.length > 0 && !defers()", "false", 19),
  mutation("4: an unreached slot keeps its version", KEPT, CANNOT_BE_KEPT, "true", 35),
  mutation("4: its restarts use no attempt", "plan/slots/steps.ts", "!isKeptForTrial(task, world)", "true", 35),
  mutation("4: a restart that ends early gets the spec", KEPT, CANNOT_BE_KEPT, "!canRunAgain(model, world)", 47),
  mutation(
    "4: so does one that never runs",
    KEPT,
    "!wasRunning(task) || runTimeMs(task, wall) < MIN_KEPT_RUN_MS",
    "wasRunning(task) && actual",
    51,
  ),
  mutation("4: one that has run for a minute does not", KEPT, "runTimeMs(task, wall) < MIN_KEPT_RUN_MS", "true", 35),
  mutation("4: its networks must exist", KEPT, "networks.has(target)", "true", 55),
  mutation("4: it keeps its constraints", KEPT, "exceeds(constraintsIn(own), constraintsIn(spec?.task))", "false", 91),
  mutation("4: it joins no network", KEPT, "exceeds(networksOf(spec?.task), networksOf(own))", "false", 95),
  mutation("4: it gains no port", KEPT, "exceeds(portsOf(spec?.endpoint), portsOf(endpoint?.spec))", "false", 99),
  mutation("4: it keeps its pin", KEPT, "hasLostItsPin(model, world)", "false", 103),
  mutation(
    "4: it keeps nothing on data that a new process has started on",
    STARTED,
    "start.versionKey !== key",
    "false",
    59,
  ),
  mutation(
    "4: also if it is pinned",
    STARTED,
    "start.versionKey !== key",
    'actual && !service.spec.annotations.labels["skein.placement.stay"]',
    59,
  ),
  mutation("4: that fact is inherited", RECORD, NEXT_ROLLOUT, "{ ...actual, started: [] }", 63),
  mutation("4: a local volume on another node is other data", STARTED, "nodeId === start.nodeId", "true", 67),
  mutation(
    "5: a rollout that has passed is the target",
    TARGET,
    "passed || (begun && !failed && !continues)",
    "begun && !failed && !continues",
    27,
  ),
  mutation("5: so is one that has begun", TARGET, "begun && !failed && !continues", "false", 71),
  mutation("5: not one that has failed", TARGET, "!failed", "true", 3),
  mutation("5: nor one that has never begun", TARGET, "begun && !failed", "!failed", 71),
  mutation("5: nor one that the deploy continues", TARGET, "!continues", "true", 71),
  mutation("rollbacks skip rules 2 to 4", RECORD, "!isRolledBack(service)", "true", 75),
  mutation(
    "so does continue",
    RECORD,
    "service.spec?.update?.failureAction !== UpdateConfig_FailureAction.CONTINUE",
    "true",
    15,
  ),
  mutation("a start-first predecessor overlaps", BATCH, "!hasWorkedFor(successor, OVERLAP_MS, world)", "false", 79),
  mutation("but only for 5 s", BATCH, "!hasWorkedFor(successor, OVERLAP_MS, world)", "true", 79),
  mutation("and not on the host's network", BATCH, "!usesHostNetwork(task)", "true", 83),
  mutation(
    "the label turns the rules off",
    RECORD,
    'labelValue(spec?.annotations?.labels, "skein.update.trial") === "true"',
    "true",
    87,
  ),
  mutation("scaling down keeps the working slots", "plan/slots/scaling.ts", "a.rank - b.rank", "0", 3),
];
