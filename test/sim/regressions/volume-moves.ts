/** Regressions of volume moves, and the jobs that back up or restore a volume. */
import type { Scenario } from "../scenario/types.ts";

export const volumeMoves: Record<string, Scenario> = {
  "a backup whose node is drained before it starts releases the volume": {
    seed: 8000032,
    stack: { a: { mount: "volume per slot", stay: true, constraint: "node.hostname==w1" } },
    steps: [
      { do: "release", service: "a" },
      { fault: "partition", host: "w1", seconds: 45 },
      {
        do: "edit and deploy",
        service: "a",
        change: { constraint: "node.labels.zone==east", program: "never healthy" },
        wait: 4,
      },
      { do: "edit and deploy", service: "a", change: { constraint: "node.hostname==w1" }, wait: 40 },
      { do: "move", service: "a", wait: 4 },
      { do: "move", service: "a" },
      { do: "run a job", service: "a", access: "stopped", wait: 1 },
      { do: "drain", host: "a" },
    ],
  },
  "a restore gives a task its files while its disk is missing": {
    seed: 770008,
    stack: { a: { mount: "shared volume", stay: true } },
    steps: [
      { fault: "late disk", host: "a", seconds: 45 },
      { do: "run a job", service: "a", access: "replace" },
    ],
  },
  "a drain during a volume move sends the task to a node that rejects it": {
    seed: 899406,
    stack: { a: { mount: "volume", stay: false, healthCheck: true } },
    steps: [
      { do: "move volumes off", host: "a" },
      { do: "run a job", service: "a", access: "live", consents: true },
      { do: "move volumes off", host: "a" },
      { fault: "daemon restart", host: "m2", seconds: 1, wait: 1 },
      { do: "move volumes off", host: "a", consents: true },
      { do: "run a job", service: "a", access: "replace", consents: true },
      { do: "activate", host: "m2" },
      { do: "move volumes off", host: "a", consents: true, wait: 0.05 },
      { do: "drain", host: "m1" },
    ],
  },
  "a restore pins a slot to a node that lacks its bind source": {
    seed: 6005262,
    stack: { a: { mount: "volume", stay: true, readsHostPath: true, replicas: 0 } },
    steps: [
      { fault: "partition", host: "a", seconds: 10, wait: 0 },
      { do: "run a job", service: "a", access: "replace" },
      { do: "run a job", service: "a", access: "replace" },
      { do: "scale", service: "a", replicas: 1 },
    ],
  },
  "a move waits one monitor period for a task with a timestamp from a fast clock": {
    seed: 6004452,
    stack: { a: { replicas: 4 } },
    fastClock: "m1",
    steps: [
      { do: "drain", host: "m2" },
      { do: "activate", host: "m2", wait: 1 },
      { do: "rebalance" },
      { do: "drain", host: "w1" },
      { fault: "daemon restart", host: "m1", seconds: 45, wait: 0 },
      { do: "activate", host: "w1", wait: 1 },
      { do: "rebalance" },
      { do: "drain", host: "m1" },
      { do: "activate", host: "m1", wait: 1 },
      { do: "rebalance" },
    ],
  },
  "added replicas avoid the nodes between which their volume is being moved": {
    seed: 792328725,
    stack: { a: { grace: 10, mount: "volume", stay: false } },
    steps: [
      { do: "move volumes off", host: "w1" },
      { do: "scale", service: "a", replicas: 4 },
    ],
  },
  "a restore waits for a removed replica that still writes to its volume": {
    seed: 912163532,
    stack: { a: { mount: "volume", grace: 10 } },
    steps: [
      { do: "edit and deploy", service: "a", change: { stay: true }, wait: 40 },
      { do: "scale", service: "a", replicas: 0, wait: 0 },
      { do: "run a job", service: "a", access: "replace" },
    ],
  },
  "a node that lost power while a pinned task was starting does not start it after a restore elsewhere": {
    seed: 228223412,
    stack: { a: { mount: "volume", stay: true } },
    secondWorker: true,
    steps: [
      { do: "rejoin", host: "a", wait: 0 },
      { do: "back up", wait: 0 },
      { do: "move", service: "a", to: "w1", wait: 0 },
      { fault: "power loss", host: "a", seconds: 25, wait: 20 },
      { do: "release", hold: true, service: "a", wait: 0 },
      { do: "run a job", service: "a", access: "replace", wait: 4 },
      { do: "restore" },
    ],
  },
};
