/** Known faults that random seeds may hit. Each has a scenario that must keep failing, so that a fix removes its entry. */
import type { Scenario } from "./scenario/types.ts";

interface ExpectedFailure {
  readonly name: string;
  readonly invariant: string;
  readonly message: RegExp;
  readonly scenario: Scenario;
}

export const expectedFailures: readonly ExpectedFailure[] = [
  {
    name: "a deploy's retry of the batch replaces a task that ends only later",
    invariant: "everyStopHasACause",
    message: /restart condition none, after a deploy during its trial/,
    scenario: {
      seed: 5300290,
      stack: {
        a: { replicas: 2, onFailure: "rollback", rollback: { monitor: 1 } },
        b: { replicas: 4, healthCheck: true, startFirst: true, monitor: 20, restart: "none" },
      },
      secondWorker: true,
      fastClock: "m2",
      historyLimit: 1,
      steps: [
        { do: "rebuild and update --image", service: "b" },
        {
          do: "edit and deploy",
          service: "a",
          change: { program: "server", healthCheck: true, startFirst: false },
          wait: 1,
        },
        { do: "drain", host: "m1" },
      ],
    },
  },
  {
    name: "a drain reports a task as moved while the report of its crash still waits for the store",
    invariant: "reportedSuccessIsTrue",
    message: /where it has not worked, while the store is slow/,
    scenario: {
      seed: 40,
      stack: { a: { replicas: 3, program: "crashes while starting" } },
      steps: [
        { fault: "slow store", seconds: 45, wait: 1 },
        { do: "drain", host: "m2" },
      ],
    },
  },
];
