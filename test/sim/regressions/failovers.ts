/** Regressions of lost nodes, and managers that were restored from a backup. */
import type { Scenario } from "../scenario/types.ts";

/** `wait` decides whether a lost node returns during the failover delay that follows the restore. */
const restoredWithLostNodes = (wait: number): Scenario => ({
  seed: 6005588,
  stack: { a: { mount: "volume", stay: true } },
  secondWorker: true,
  steps: [
    { fault: "partition", host: "a", seconds: 90, wait: 20 },
    { do: "release", hold: true, service: "a", wait: 0 },
    { do: "run a job", service: "a", access: "replace" },
    { do: "back up" },
    { fault: "power loss", host: "a", seconds: 90, wait: 20 },
    { do: "release", hold: true, service: "a", wait: 0 },
    { do: "run a job", service: "a", access: "replace", wait },
    { fault: "partition", host: "a", seconds: 90, wait: 20 },
    { do: "release", hold: true, service: "a", wait: 0 },
    { do: "run a job", service: "a", access: "replace", wait: 0 },
    { do: "restore" },
  ],
});

export const failovers: Record<string, Scenario> = {
  "after a restore, an address that was allocated since the backup is not allocated again": {
    seed: 1,
    stack: { a: { network: true, replicas: 3, grace: 70 } },
    steps: [{ do: "scale", service: "a", replicas: 4 }, { do: "restore" }, { do: "scale", service: "a", replicas: 4 }],
  },
  "a task that violates its constraints on a disconnected node does not count as stopped": {
    seed: 801055,
    stack: { a: { replicas: 3, healthCheck: true } },
    steps: [
      { fault: "partition", host: "m1", seconds: 45, wait: 0 },
      { fault: "leader change", wait: 1 },
      { do: "edit and deploy", service: "a", change: { constraint: "node.hostname!=m1" }, wait: 1 },
      { do: "drain", host: "m1" },
    ],
  },
  "a stop that restored managers have forgotten uses no restart attempt": {
    seed: 2000205,
    stack: { a: { program: "slow to start", healthCheck: true, attempts: 1, platform: "arm64" } },
    steps: [{ do: "drain", host: "m2", wait: 1 }, { do: "restore" }, { fault: "container crash", host: "m2" }],
  },
  "a failover does not start a release that was rolled back": {
    seed: 1,
    stack: { a: { replicas: 2, download: 12, onFailure: "continue" } },
    steps: [
      { fault: "partition", host: "a", seconds: 45, wait: 0 },
      { do: "rebuild and update --image", service: "a", wait: 9 },
      { do: "rollback", service: "a" },
    ],
  },
  "a release that fails after its node was lost does not complete": {
    seed: 840520,
    stack: {
      a: { program: "server", healthCheck: true, stay: true, label: "skein.failover.delay=0s", parallelism: 0 },
    },
    fastClock: "m2",
    steps: [
      { do: "scale", service: "a", replicas: 5, wait: 0.05 },
      { do: "edit and deploy", service: "a", change: { program: "never healthy" }, wait: 4 },
      { fault: "partition", host: "a", seconds: 20 },
      { fault: "leader change", wait: 0.05 },
      { fault: "partition", host: "a", seconds: 4, wait: 1 },
      { do: "edit and deploy", service: "a", change: { program: "crashes later" }, wait: 4 },
    ],
  },
  "a dependent does not wait for a failover that finds no node": {
    seed: 887637,
    stack: {
      a: {
        program: "quick one-shot",
        healthCheck: true,
        grace: 70,
        mount: "image's volume",
        startFirst: true,
        delay: 8,
        rollback: { startFirst: true, failureRatio: 0.5 },
        restart: "none",
        restartDelay: 2,
        port: "ingress",
        serves: "clients",
        secret: true,
        label: "skein.image.source=node",
      },
      b: {
        replicas: 4,
        download: 12,
        monitor: 20,
        maxConcurrent: 1,
        maxPerNode: 1,
        port: "host",
        secret: true,
        after: true,
        label: "skein.image.source=swarm",
      },
      c: {
        program: "cannot start",
        healthCheck: true,
        mount: "volume",
        startFirst: true,
        restart: "on-failure",
        maxPerNode: 1,
        serves: "clients and peers",
        stay: true,
        after: true,
      },
    },
    steps: [
      { fault: "partition", host: "m1", seconds: 45 },
      { fault: "registry hangs", seconds: 4, wait: 0.05 },
      { fault: "registry hangs", seconds: 10, wait: 4 },
    ],
  },
  "a deploy during a failover whose successor has no attempts left": {
    seed: 902486,
    stack: {
      a: {
        replicas: 1,
        healthCheck: true,
        attempts: 1,
        startFirst: true,
        delay: 3,
        onFailure: "continue",
        rollback: { parallelism: 0, delay: 3 },
      },
    },
    secondWorker: true,
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "cannot start" }, wait: 15 },
      { do: "scale", service: "a", replicas: 3 },
      { do: "edit and deploy", service: "a", change: { mistyped: true }, wait: 40 },
      { fault: "power loss", host: "a", seconds: 45, wait: 0.05 },
      { do: "edit and deploy", service: "a", change: { mistyped: true }, wait: 40 },
      { do: "drain", host: "a", deadline: 8, wait: 0.05 },
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting", mistyped: false }, wait: 40 },
      { fault: "container crash", host: "a", wait: 1 },
      { do: "edit and deploy", service: "a", change: { mistyped: true, constraint: "node.hostname!=m1" }, wait: 15 },
      { do: "rollback", service: "a" },
    ],
  },
  "the wait for one predecessor does not restart another's failover delay": restoredWithLostNodes(15),
  "a change of a lost node does not restart its failover delay": restoredWithLostNodes(0),
  "a task that the restored managers do not know is no successor": {
    seed: 250375653,
    stack: { a: { replicas: 2, grace: 70, mount: "shared volume", stay: false, startFirst: true }, b: {} },
    steps: [
      { do: "rebuild and deploy", service: "a", wait: 0 },
      { fault: "daemon restart", host: "w1", seconds: 1 },
      { do: "restore", wait: 0 },
      { fault: "stall", host: "w1", seconds: 10 },
      { do: "rebalance", wait: 0 },
      { do: "rejoin", host: "w1", wait: 0 },
      {
        do: "edit and deploy",
        service: "a",
        change: { program: "crashes while starting", startFirst: true, network: false },
        wait: 0.05,
      },
    ],
  },
};
