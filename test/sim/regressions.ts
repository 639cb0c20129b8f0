/** Scenarios that once violated an invariant, by the behaviour that they check. */
import type { Scenario } from "./scenario/types.ts";

export const regressions: Record<string, Scenario> = {
  "members of clusters and single replicas are drained briefly": {
    seed: 1,
    stack: {
      a: { network: true, replicas: 2, grace: 70, serves: "clients and peers" },
      b: { network: true, mode: "global", mount: "volume", serves: "clients and peers" },
      c: { network: true, serves: "clients" },
    },
    steps: [
      { do: "update --force", service: "a" },
      { do: "update --force", service: "b" },
      { do: "update --force", service: "c" },
    ],
  },
  "a second writer supersedes the first, and ends its drain": {
    seed: 1,
    stack: { a: { network: true, mount: "nfs", startFirst: true, serves: "clients", label: "skein.drain.timeout=5s" } },
    steps: [
      { do: "update --force", service: "a" },
      { fault: "partition", host: "a", seconds: 45 },
    ],
  },
  "start-first keeps the old task if the new one exits before it is healthy": {
    seed: 135,
    stack: { c: { healthCheck: true, startFirst: true } },
    steps: [{ do: "edit and deploy", service: "c", change: { program: "slow one-shot" }, wait: 1 }],
  },
  "a drain during a restart loop leaves a network volume one writer": {
    seed: 39,
    stack: { a: { replicas: 2, program: "crashes while starting", mount: "nfs" }, c: {} },
    steps: [
      { do: "rebuild and update --image", service: "a" },
      { do: "drain", host: "m2" },
    ],
  },
  "an update keeps each slot with its volume": {
    seed: 27,
    stack: { b: { replicas: 4, mount: "volume" } },
    steps: [{ do: "rebuild and update --image", service: "b", wait: 0.05 }],
  },
  "a pinned slot does not start on a pruned volume": {
    seed: 461,
    stack: { a: { replicas: 4, program: "quick one-shot", mount: "volume", restart: "on-failure", stay: true } },
    steps: [
      { do: "prune", host: "m1", wait: 1 },
      { do: "rebuild and deploy", service: "a", wait: 1 },
    ],
  },
  "a drain does not wait for a replacement beyond the replicas per node": {
    seed: 168,
    stack: { a: { replicas: 4, startFirst: true, maxPerNode: 1 } },
    steps: [{ do: "drain", host: "w1" }],
  },
  "a reader does not wait for a writer that is stopping": {
    seed: 403,
    stack: { a: { mount: "read-only volume" }, c: { mode: "job", grace: 10, mount: "shared volume" } },
    steps: [
      { do: "drain", host: "w1", wait: 0 },
      { do: "edit and deploy", service: "c", change: { program: "never healthy", label: "skein.failover.delay=1m" } },
      { do: "drain", host: "m1", wait: 0.05 },
      { do: "rebuild and deploy", service: "a", wait: 0.05 },
    ],
  },
  "a rebalance stops a task only when the other node has its image": {
    seed: 309,
    stack: { a: {}, b: {}, c: { replicas: 4, healthCheck: true, mount: "volume", startFirst: true } },
    steps: [
      { do: "edit and deploy", service: "c", change: {}, wait: 4 },
      { do: "rebuild and update --image", service: "a" },
      { do: "rebalance" },
    ],
  },
  "an earlier secret is kept": {
    seed: 6,
    stack: {},
    steps: [{ do: "change the secret and deploy" }, { fault: "late timers", host: "m2", seconds: 45 }],
  },
  "a registry outage does not deploy a build that was never pushed": {
    seed: 124,
    stack: { a: {} },
    steps: [
      { do: "build without pushing", service: "a", wait: 0 },
      { fault: "registry hangs", seconds: 1, wait: 0.05 },
      { do: "rebuild and update --image", service: "a" },
    ],
  },
  "an image that was pulled on a manager reaches every node": {
    seed: 134,
    stack: { a: { mode: "global", image: "pulled on a manager" } },
    steps: [
      { do: "rebuild and deploy", service: "a", wait: 0.05 },
      { do: "update --force", service: "a", wait: 4 },
    ],
  },
  "a slot is not pinned to a node on which it never started": {
    seed: 1,
    stack: { a: { mount: "directory of one node", stay: true }, b: {} },
    secondWorker: true,
    steps: [],
  },
  "a rollback skips a version that was held back": {
    seed: 9,
    stack: { a: {}, b: { after: true } },
    steps: [
      { do: "edit and deploy", service: "b", change: {}, wait: 4 },
      { do: "edit all and deploy" },
      { do: "rollback", service: "b", wait: 0.05 },
    ],
  },
  "a forced update spreads replicas that share a volume": {
    seed: 1,
    stack: { a: { replicas: 4, mount: "volume" } },
    steps: [
      { do: "drain", host: "m2" },
      { do: "drain", host: "w1", wait: 60 },
      { do: "activate", host: "m2" },
      { do: "activate", host: "w1" },
      { do: "update --force", service: "a", wait: 60 },
    ],
  },
  "a rebalance keeps a task with the image's volume": {
    seed: 117,
    stack: {
      a: { mount: "image's volume", startFirst: true },
      b: { image: "built on a manager", program: "never healthy", after: true },
    },
    steps: [
      { do: "edit and deploy", service: "b", change: { program: "slow to start", constraint: "node.hostname==w1" } },
      { do: "edit and deploy", service: "a", change: {}, wait: 4 },
      { do: "edit all and deploy", wait: 0 },
      { do: "deploy", wait: 4 },
      { do: "drain", host: "m1", wait: 0 },
      { do: "edit all and deploy" },
      { do: "rebalance", wait: 0.05 },
    ],
  },
  "a quick one-shot prerequisite lets its dependant update": {
    seed: 1,
    stack: { a: { program: "quick one-shot", restart: "on-failure" }, b: { after: true } },
    steps: [{ do: "edit all and deploy" }],
  },
  "a drain moves a start-first task with a network volume stop-first": {
    seed: 1,
    stack: { a: { mount: "nfs", startFirst: true } },
    steps: [{ do: "drain", host: "w1" }],
  },
  "an update that leaves the old task serving is not completed": {
    seed: 20,
    stack: { b: { healthCheck: true, startFirst: true, onFailure: "rollback", restart: "on-failure" } },
    steps: [
      { do: "edit and deploy", service: "b", change: { program: "slow one-shot", mount: "volume" }, wait: 1 },
      { do: "deploy" },
    ],
  },
  "a drain replaces a rejected task once": {
    seed: 80,
    stack: {
      a: {},
      b: { mount: "volume per slot", port: "host", network: true, stay: true },
      c: { replicas: 4, mount: "directory of one node", stay: true, after: true },
    },
    steps: [{ do: "drain", host: "m1" }],
  },
  "an old task that fails during a start-first update is not restarted": {
    seed: 117,
    stack: { a: {}, b: { program: "never healthy", healthCheck: true, mount: "volume", startFirst: true } },
    steps: [
      { do: "edit and deploy", service: "b", change: { program: "slow to start", constraint: "node.hostname==w1" } },
    ],
  },
  "a paused start-first update restarts one task per slot": {
    seed: 18,
    stack: {
      a: { program: "crashes while starting", healthCheck: true, mount: "volume", startFirst: true, stay: true },
    },
    steps: [{ do: "rebuild and deploy", service: "a" }],
  },
  "a rollback adds no task beside the one that it returns to": {
    seed: 313,
    stack: {
      a: {
        replicas: 4,
        program: "crashes while starting",
        healthCheck: true,
        mount: "directory",
        startFirst: true,
        parallelism: 0,
        onFailure: "rollback",
        constraint: "node.hostname!=m1",
      },
    },
    secondWorker: true,
    steps: [{ do: "rebuild and update --image", service: "a", wait: 1 }],
  },
  "the constraints of a held update evict no task": {
    seed: 378,
    stack: { b: { program: "quick one-shot", restart: "on-failure" }, c: { mount: "shared volume", after: true } },
    steps: [
      {
        do: "edit and deploy",
        service: "c",
        change: { program: "server", constraint: "node.role==manager" },
        wait: 0.05,
      },
      { do: "activate", host: "w1", wait: 1 },
    ],
  },
  "after a restore, an address that was allocated since the backup is not allocated again": {
    seed: 1,
    stack: { a: { network: true, replicas: 3, grace: 70 } },
    steps: [{ do: "scale", service: "a", replicas: 4 }, { do: "restore" }, { do: "scale", service: "a", replicas: 4 }],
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
  "the replacement of a superseded start-first update retires its predecessor": {
    seed: 531,
    stack: { c: { replicas: 3, startFirst: true, port: "host" } },
    steps: [
      { do: "drain", host: "w1", wait: 0 },
      { do: "edit all and deploy" },
      { do: "deploy" },
      { do: "edit all and deploy", wait: 1 },
      {
        do: "edit and deploy",
        service: "c",
        change: { program: "crashes while starting", healthCheck: true },
        wait: 0,
      },
      { do: "drain", host: "m1" },
      { do: "activate", host: "m1" },
    ],
  },
  "a job's next iteration waits for a task that still writes its network volume": {
    seed: 10873,
    stack: { a: { mode: "job", program: "server", grace: 10, mount: "nfs", port: "host" } },
    steps: [{ do: "update --force", service: "a" }],
  },
  "a drain does not wait for replicas that keep failing elsewhere": {
    seed: 10660,
    stack: { a: { replicas: 3, program: "works on one node", healthCheck: true, mount: "volume" } },
    steps: [{ do: "drain", host: "w1" }],
  },
  "a move is not reported from the stale status of a disconnected node": {
    seed: 11042,
    stack: { a: { program: "works on one node" } },
    steps: [
      { do: "drain", host: "m2" },
      { do: "drain", host: "w1", wait: 2 },
      { fault: "daemon restart", host: "m1", seconds: 45 },
    ],
  },
  "a slot leaves the node on which it keeps failing while its update is held": {
    seed: 30841,
    stack: {
      a: { mode: "job", restart: "none" },
      b: { replicas: 2, program: "works on one node", mount: "volume", after: true },
    },
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "b", change: {} },
    ],
  },
  "start-first keeps a healthy task while its predecessor stops on a drained node": {
    seed: 195,
    stack: { a: { replicas: 2, grace: 70, mount: "shared volume", startFirst: true }, c: {} },
    steps: [
      { do: "edit all and deploy" },
      { do: "drain", host: "m1" },
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "a", change: {} },
      { do: "deploy" },
    ],
  },
  "start-first keeps a healthy task when its replacement's node is drained": {
    seed: 40449,
    stack: { a: { healthCheck: true, mount: "nfs", startFirst: true, restart: "none", grace: 10 } },
    steps: [
      { do: "pause", host: "m2" },
      { do: "edit and deploy", service: "a", change: { program: "slow to start" }, wait: 4 },
      { do: "drain", host: "m1" },
    ],
  },
  "an update waits after its migration was rolled back": {
    seed: 10373,
    stack: { a: { program: "slow one-shot", onFailure: "rollback", restart: "on-failure" }, b: { after: true } },
    steps: [
      { do: "deploy", wait: 30 },
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "b", change: {} },
    ],
  },
  "a slot does not return to a node on which it never worked": {
    seed: 60094,
    stack: { b: {}, c: { program: "works on one node", mount: "volume", after: true } },
    steps: [
      { do: "scale", service: "b", replicas: 0 },
      { do: "prune", host: "m2" },
      { do: "deploy" },
      { fault: "power loss", host: "w1", seconds: 10, wait: 4 },
    ],
  },
  "data is reported as left behind by a task that started after its replacement was created": {
    seed: 52741,
    stack: { b: { replicas: 3, mount: "volume per slot", port: "host" }, c: {} },
    steps: [
      { do: "scale", service: "b", replicas: 0 },
      { do: "drain", host: "w1" },
      { do: "rebuild and deploy", service: "c" },
      {
        do: "edit and deploy",
        service: "b",
        change: { program: "works on one node", constraint: "node.role==manager" },
        wait: 1,
      },
      { do: "activate", host: "w1" },
    ],
  },
  "a held update does not start the old version a second time in a slot": {
    seed: 100157,
    stack: {
      a: {},
      b: {
        healthCheck: true,
        mount: "directory of one node",
        startFirst: true,
        onFailure: "continue",
        stay: true,
        after: true,
      },
      c: { startFirst: true },
    },
    secondWorker: true,
    fastClock: "w1",
    steps: [
      { do: "edit all and deploy" },
      { fault: "leader change" },
      { do: "edit and deploy", service: "b", change: { program: "crashes while starting" }, wait: 0 },
      { do: "deploy" },
      { do: "scale", service: "c", replicas: 0, wait: 0 },
      { fault: "daemon restart", host: "m1", seconds: 10, wait: 4 },
      { fault: "partition", host: "m2", seconds: 1, wait: 0 },
    ],
  },
  "a drain does not take a stopping replacement's predecessor for its successor": {
    seed: 301420,
    stack: { a: {}, b: { replicas: 4, healthCheck: true, grace: 70, startFirst: true } },
    steps: [
      { do: "drain", host: "m2" },
      { do: "drain", host: "m1", wait: 0.05 },
      { do: "drain", host: "m2", wait: 4 },
      { do: "drain", host: "w1", wait: 1 },
    ],
  },
  "a failing release's new volume is reported when the slot leaves it": {
    seed: 601411,
    stack: { a: { replicas: 2, mount: "volume" } },
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting", mount: "shared volume" } },
    ],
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
  "a drain does not succeed on statuses from before a leader change": {
    seed: 900053,
    stack: {
      a: {},
      b: {
        replicas: 2,
        program: "quick one-shot",
        grace: 70,
        startFirst: true,
        parallelism: 2,
        onFailure: "continue",
        restart: "on-failure",
      },
      c: {
        replicas: 4,
        image: "private",
        healthCheck: true,
        mount: "read-only parent",
        startFirst: true,
        parallelism: 0,
        restart: "none",
        network: true,
        label: "skein.flows=true",
      },
    },
    secondWorker: true,
    steps: [
      { do: "edit and deploy", service: "b", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "c", change: {} },
      { do: "deploy" },
      { do: "rollback", service: "c" },
      { do: "scale", service: "c", replicas: 0 },
      { do: "edit all and deploy" },
      { fault: "container crash", host: "m1", wait: 4 },
      { do: "drain", host: "m2" },
      { fault: "late timers", host: "m1", seconds: 45 },
      { fault: "daemon restart", host: "m1", seconds: 1 },
    ],
  },
  "a drain waits for the reports of a node that has just reconnected": {
    seed: 910262,
    stack: {
      a: {
        replicas: 2,
        program: "works on one node",
        grace: 10,
        mount: "tmpfs",
        onFailure: "rollback",
        network: true,
        secret: true,
      },
      b: {
        image: "pulled on a manager",
        program: "quick one-shot",
        healthCheck: true,
        mount: "volume",
        startFirst: true,
        onFailure: "rollback",
        restart: "on-failure",
        network: true,
      },
    },
    steps: [
      { fault: "registry hangs", seconds: 4, wait: 0.05 },
      { do: "scale", service: "b", replicas: 0 },
      { do: "prune", host: "m2" },
      { do: "deploy" },
      { do: "switch manager", wait: 0 },
      { do: "drain", host: "m1" },
      { fault: "late timers", host: "m1", seconds: 45 },
      { fault: "leader change" },
    ],
  },
  "a start-first rollback starts beside the task that the update is still stopping": {
    seed: 1220095,
    stack: { a: { replicas: 2, grace: 70, mount: "nfs", startFirst: true } },
    steps: [{ do: "edit all and deploy" }, { do: "rollback", service: "a" }],
  },
  "a crash during an update is restarted while a cancelled task of its slot is stopping": {
    seed: 1220120,
    stack: {
      a: {},
      b: {},
      c: { replicas: 2, program: "crashes while starting", startFirst: true, constraint: "node.role==manager" },
    },
    steps: [
      { do: "edit all and deploy", wait: 0 },
      { fault: "reset", host: "m1", wait: 4 },
      { do: "drain", host: "w1" },
      { do: "rollback", service: "c", wait: 0.05 },
      { do: "update --force", service: "a", wait: 0.05 },
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 0 },
      { do: "edit and deploy", service: "c", change: {} },
      { do: "deploy" },
      { do: "rollback", service: "c" },
    ],
  },
  "a slot that has recovered from two failures counts against a drain": {
    seed: 172,
    stack: { a: { replicas: 2, healthCheck: true, constraint: "node.role==manager" } },
    steps: [
      { do: "drain", host: "m2" },
      { fault: "power loss", host: "m1", seconds: 1 },
      { fault: "power loss", host: "m1", seconds: 1 },
      { do: "activate", host: "m2", wait: 1 },
      { do: "rebalance", wait: 0.5 },
      { do: "drain", host: "m1" },
    ],
  },
  "a handover that overbooks a node's memory does not block a task that reserves none": {
    seed: 4033,
    stack: {
      a: { replicas: 2, grace: 70, mount: "volume", reserve: "memory", constraint: "node.hostname==w1" },
      b: { reserve: "cpu", constraint: "node.hostname==w1" },
    },
    steps: [
      { do: "edit and deploy", service: "a", change: {}, wait: 1 },
      { do: "scale", service: "b", replicas: 2 },
    ],
  },
  "a task that exits while it waits for a rebalance gets the restart delay": {
    seed: 5799,
    stack: { a: { replicas: 4, delay: 8, constraint: "node.role==manager" } },
    steps: [
      { do: "drain", host: "m2", wait: 30 },
      { do: "activate", host: "m2", wait: 1 },
      { do: "rebalance", wait: 3 },
      { fault: "container crash", host: "m1", wait: 0 },
      { fault: "container crash", host: "m1", wait: 0 },
      { fault: "container crash", host: "m1" },
    ],
  },
  "a stop that restored managers have forgotten uses no restart attempt": {
    seed: 2000205,
    stack: { a: { program: "slow to start", healthCheck: true, attempts: 1, platform: "arm64" } },
    steps: [{ do: "drain", host: "m2", wait: 1 }, { do: "restore" }, { fault: "container crash", host: "m2" }],
  },
  "an unpinned slot that a drain overtook does not report its moved volume as left behind": {
    seed: 4000670,
    stack: { a: { mount: "shared volume", healthCheck: true } },
    steps: [
      { do: "move volumes off", host: "a", consents: true },
      { fault: "power loss", host: "a", seconds: 10, wait: 4 },
      { do: "run a job", service: "a", access: "replace", writesNothing: true },
      { do: "move volumes off", host: "m1", wait: 4 },
      { do: "move volumes off", host: "a" },
      { fault: "partition", host: "m1", seconds: 1, wait: 0.05 },
      { do: "move volumes off", host: "a", wait: 0 },
      { do: "drain", host: "m2" },
      { do: "move volumes off", host: "a", consents: true },
      { fault: "partition", host: "w1", seconds: 1 },
    ],
  },
};
