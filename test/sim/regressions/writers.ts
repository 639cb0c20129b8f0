/** Regressions of one writer for each volume, and services that share one. */
import type { Scenario } from "../scenario/types.ts";

export const writers: Record<string, Scenario> = {
  "a writer that was replaced waits although its task is still stopping": {
    seed: 202910,
    stack: {
      a: { mount: "shared volume", database: "usual image" },
      b: { mount: "shared volume", database: "usual image", twin: true },
    },
    historyLimit: 1,
    steps: [
      { do: "scale", service: "b", replicas: 0 },
      { do: "scale", service: "a", replicas: 0, wait: 0.05 },
      { do: "deploy" },
    ],
  },
  "the old stack file brings no second writer back just after a rename": {
    seed: 1,
    stack: { a: { mount: "volume", database: "usual image" } },
    steps: [
      { do: "back up", wait: 125 },
      { do: "rename", service: "a", to: "b", prune: true, changesVariable: true },
      { do: "deploy the first file" },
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
  "a drain during a restart loop leaves a network volume one writer": {
    seed: 39,
    stack: { a: { replicas: 2, program: "crashes while starting", mount: "nfs" }, c: {} },
    steps: [
      { do: "rebuild and update --image", service: "a" },
      { do: "drain", host: "m2" },
    ],
  },
  "a reader does not wait for a writer that is stopping": {
    seed: 403,
    stack: { a: { mount: "read-only volume" }, c: { mode: "job", grace: 10, mount: "shared volume", stay: false } },
    steps: [
      { do: "drain", host: "w1", wait: 0 },
      { do: "edit and deploy", service: "c", change: { program: "never healthy", label: "skein.failover.delay=1m" } },
      { do: "drain", host: "m1", wait: 0.05 },
      { do: "rebuild and deploy", service: "a", wait: 0.05 },
    ],
  },
  "a restore is not the first start of a twin that had a node": {
    seed: 770008,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true },
      b: { mount: "shared volume", database: "usual image", stay: true, twin: true },
    },
    steps: [
      { fault: "late disk", host: "a", seconds: 45, wait: 0 },
      { do: "update --force", service: "a", wait: 0.05 },
      { do: "edit all and deploy", wait: 4 },
      { do: "run a job", service: "a", access: "replace", wait: 0 },
      { do: "deploy the first file", wait: 0 },
      { do: "rebuild and deploy", service: "a", wait: 4 },
    ],
  },
  "a twin waits for the task of a twin that was just removed": {
    seed: 2750,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback" },
      b: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback", twin: true },
    },
    secondWorker: true,
    steps: [
      { do: "prune", host: "m1", wait: 4 },
      { do: "scale", service: "a", replicas: 0, wait: 4 },
      { do: "deploy", wait: 15 },
      { do: "remove", service: "b", wait: 1 },
    ],
  },
  "a restore is not the first start of twins without replicas": {
    seed: 1,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true, replicas: 0, constraint: "node.hostname==w1" },
      b: { mount: "shared volume", database: "usual image", stay: true, twin: true, replicas: 0 },
    },
    steps: [
      { do: "run a job", service: "a", access: "replace" },
      { do: "scale", service: "a", replicas: 1 },
      { do: "scale", service: "b", replicas: 1 },
    ],
  },
  "a twin keeps waiting after the running one has rolled back": {
    seed: 840540,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback" },
      b: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback", twin: true },
    },
    steps: [
      { do: "edit all and deploy", wait: 0 },
      { do: "edit all and deploy", wait: 4 },
      { fault: "late disk", host: "a", seconds: 45, wait: 4 },
      { do: "scale", service: "a", replicas: 1, wait: 0 },
      { do: "update --force", service: "a" },
      { fault: "late disk", host: "a", seconds: 10 },
    ],
  },
  "a release applies to all replicas that share the volume": {
    seed: 6000092,
    stack: { a: { mount: "shared volume", stay: true } },
    steps: [
      { fault: "late disk", host: "a", seconds: 45 },
      { do: "scale", service: "a", replicas: 3 },
      { do: "release", service: "a" },
    ],
  },
  "a waiting twin does not start when its service drops the mount": {
    seed: 8003998,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true },
      b: { mount: "shared volume", database: "usual image", stay: true, twin: true },
    },
    steps: [
      { do: "update --force", service: "a" },
      { do: "change the volume", service: "a" },
      { do: "change the volume", service: "a", wait: 0 },
      { do: "scale", service: "a", replicas: 0, wait: 0.05 },
      { do: "deploy", wait: 15 },
      { do: "edit and deploy", service: "a", change: { mount: "socket" } },
    ],
  },
  "a service that moves onto a volume is warned of a writer that the same deploy is stopping": {
    seed: 9500734,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true },
      b: { mount: "volume", database: "usual image", stay: true, twin: true },
    },
    historyLimit: 0,
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "worker" } },
      { do: "change the volume", service: "b", wait: 0 },
      { do: "scale", service: "a", replicas: 0, wait: 0.05 },
      { do: "scale", service: "a", replicas: 1, wait: 15 },
      { do: "deploy the first file" },
      { do: "scale", service: "b", replicas: 0, wait: 4 },
      { do: "deploy", wait: 15 },
    ],
  },
  "a new twin keeps waiting if the same deploy has changed the running one, and that is rolled back": {
    seed: 9500444,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback" },
      b: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback", twin: true },
    },
    steps: [
      { do: "remove", service: "a" },
      { do: "edit all and deploy", wait: 0 },
      { do: "update --force", service: "a", wait: 4 },
      { fault: "late disk", host: "a", seconds: 1 },
      { do: "scale", service: "a", replicas: 1 },
    ],
  },
  "a twin that is created during the running one's update keeps waiting if that is rolled back": {
    seed: 9500445,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback" },
      b: { mount: "shared volume", database: "usual image", stay: true, onFailure: "rollback", twin: true },
    },
    steps: [
      { do: "remove", service: "a" },
      { do: "edit all and deploy", wait: 0 },
      { do: "update --force", service: "a", wait: 4 },
      { fault: "late disk", host: "a", seconds: 1 },
      { do: "scale", service: "a", replicas: 1 },
    ],
  },
  "a near twin that was placed with a warning stays when the deploy makes the two identical": {
    seed: 1039224254,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true },
      b: { mount: "shared volume", database: "usual image", stay: true, twin: true },
    },
    steps: [
      { do: "scale", service: "b", replicas: 0, wait: 4 },
      { do: "scale", service: "b", replicas: 1, wait: 15 },
      { do: "edit all and deploy" },
      { do: "change the volume", service: "a" },
      { do: "edit all and deploy" },
      { do: "rollback", service: "a", wait: 4 },
      { do: "scale", service: "a", replicas: 0, wait: 0 },
      { do: "deploy the first file" },
    ],
  },
  "a scale-up warns of a near twin that the same deploy moves onto the volume": {
    seed: 228113758,
    stack: {
      a: { mount: "shared volume", database: "usual image", stay: true },
      b: { mount: "volume", database: "usual image", stay: true, twin: true },
    },
    steps: [
      { fault: "partition", host: "a", seconds: 10 },
      { do: "edit and deploy", service: "b", change: {} },
      { do: "scale", service: "a", replicas: 0 },
      { do: "change the volume", service: "b" },
    ],
  },
  "a rollback that waits for another writer does not keep restarting the version that failed": {
    seed: 741000554,
    stack: { a: { mount: "volume", database: "usual image", onFailure: "rollback" } },
    steps: [
      { do: "rename", service: "a", to: "b" },
      { do: "edit and deploy", service: "b", change: { program: "crashes while starting" } },
    ],
  },
  "a task that starts after it was replaced is its replacement's predecessor": {
    seed: 741000782,
    stack: {
      a: { replicas: 4, mount: "volume", stay: false, port: "host", parallelism: 2, rollback: { parallelism: 1 } },
    },
    steps: [
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting", mistyped: false }, wait: 4 },
      { do: "rollback", service: "a", wait: 0 },
      { do: "edit and deploy", service: "a", change: { mistyped: true }, wait: 40 },
    ],
  },
  "replicas that have shared a volume keep it after stack rm, although they are declared separate": {
    seed: 568619316,
    stack: { a: { mount: "volume", multipleWriters: true } },
    historyLimit: 0,
    steps: [
      { do: "scale", service: "a", replicas: 3 },
      { do: "edit and deploy", service: "a", change: { replicas: 3, replicaVolumes: "separate" } },
      { do: "stack rm", wait: 4 },
      { do: "deploy" },
      { do: "edit and deploy", service: "a", change: { replicas: 2, multipleWriters: true } },
    ],
  },
  "a service joins one of several separate replicas, although another serves first": {
    seed: 585028734,
    stack: {
      a: { mount: "shared volume" },
      b: { replicas: 2, image: "pushed by a manager", download: 12, mount: "shared volume", maxPerNode: 1 },
    },
    steps: [],
  },
  "a replica that has yet to be separated does not return to its version on a volume that the release has used": {
    seed: 1000068,
    stack: { a: { replicas: 2, mount: "volume", multipleWriters: true } },
    steps: [
      { do: "edit and deploy", service: "a", change: { replicaVolumes: "separate" } },
      { outside: "the old versions stop working", service: "a" },
    ],
  },
};
