/** Regressions of the choice of a node. */
import type { Scenario } from "../scenario/types.ts";

export const placement: Record<string, Scenario> = {
  "a forced update spreads replicas that share a volume": {
    seed: 1,
    stack: { a: { replicas: 4, mount: "volume", stay: false } },
    steps: [
      { do: "drain", host: "m2" },
      { do: "drain", host: "w1", wait: 60 },
      { do: "activate", host: "m2" },
      { do: "activate", host: "w1" },
      { do: "update --force", service: "a", wait: 60 },
    ],
  },
  "a task that new constraints evict stops before its replacement starts": {
    seed: 1,
    stack: { a: { mount: "nfs", grace: 70, replicas: 3 } },
    steps: [
      { do: "edit and deploy", service: "a", change: { constraint: "node.hostname==w1" }, wait: 1 },
      { do: "activate", host: "m1", wait: 0 },
      { do: "activate", host: "m2" },
    ],
  },
  "a slot leaves the node on which it keeps failing while its update is held": {
    seed: 30841,
    stack: {
      a: { mode: "job", restart: "none" },
      b: { replicas: 2, program: "works on one node", mount: "volume", stay: false, after: true },
    },
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "b", change: {} },
    ],
  },
  "a slot does not return to a node on which it never worked": {
    seed: 60094,
    stack: { b: {}, c: { program: "works on one node", mount: "volume", stay: false, after: true } },
    steps: [
      { do: "scale", service: "b", replicas: 0 },
      { do: "prune", host: "m2" },
      { do: "deploy" },
      { fault: "power loss", host: "w1", seconds: 10, wait: 4 },
    ],
  },
  "a handover that overbooks a node's memory does not block a task that reserves none": {
    seed: 4033,
    stack: {
      a: { replicas: 2, grace: 70, mount: "volume", stay: false, reserve: "memory", constraint: "node.hostname==w1" },
      b: { reserve: "cpu", constraint: "node.hostname==w1" },
    },
    steps: [
      { do: "edit and deploy", service: "a", change: {}, wait: 1 },
      { do: "scale", service: "b", replicas: 2 },
    ],
  },
  "a task starts on another node after two successors were created without a node": {
    seed: 896470,
    stack: {
      a: {
        replicas: 1,
        mount: "volume per slot",
        stay: false,
        maxPerNode: 1,
        startFirst: true,
        parallelism: 0,
        delay: 3,
        rollback: { parallelism: 1, delay: 8, monitor: 1 },
      },
    },
    fastClock: "m2",
    steps: [
      { do: "drain", host: "a" },
      { do: "edit and deploy", service: "a", change: { program: "server", mistyped: false }, wait: 40 },
      { fault: "partition", host: "a", seconds: 45 },
      { do: "rollback", service: "a", wait: 1 },
      { do: "edit and deploy", service: "a", change: { program: "crashes later" }, wait: 4 },
      { do: "rebuild and deploy", service: "a", wait: 4 },
    ],
  },
  "the delay after a failed task is no wait for the slot's former node": {
    seed: 9500950,
    stack: { a: { replicas: 4, healthCheck: true, delay: 3, onFailure: "continue", rollback: { parallelism: 1 } } },
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "server", mistyped: false }, wait: 40 },
      { fault: "partition", host: "a", seconds: 45 },
      { do: "rollback", service: "a" },
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting", mistyped: false }, wait: 40 },
      { do: "drain", host: "a" },
    ],
  },
  "a task with an external volume waits for the search on a node that has just returned": {
    seed: 12153032,
    stack: { a: { mount: "external volume" } },
    historyLimit: 1,
    steps: [
      { fault: "power loss", host: "a", seconds: 45, wait: 4 },
      { do: "edit and deploy", service: "a", change: { constraint: "node.hostname==w1" }, wait: 1 },
      { do: "stack rm", wait: 4 },
      { do: "deploy" },
    ],
  },
  "a successor reports the data of a task that first started during the update": {
    seed: 202924669,
    stack: {
      b: {
        replicas: 4,
        image: "pushed by a manager",
        mount: "directory of one node",
        startFirst: true,
        failureRatio: 0.5,
      },
    },
    steps: [{ do: "edit all and deploy" }],
  },
  "a replacement keeps its checked node although another has gained room since": {
    seed: 237138810,
    stack: { a: { replicas: 5, spreadOverZones: true, reserve: "cpu" } },
    historyLimit: 0,
    steps: [
      { do: "drain", host: "m1" },
      { do: "activate", host: "m1", wait: 1 },
      { do: "rebalance" },
      { do: "update --force", service: "a", wait: 0 },
      { do: "scale", service: "a", replicas: 3 },
    ],
  },
  "further replicas join a single pinned one whose disk is late": {
    seed: 1012204,
    stack: { a: { mount: "volume" } },
    steps: [
      { fault: "late disk", host: "a", seconds: 45 },
      { do: "scale", service: "a", replicas: 3 },
    ],
  },
};
