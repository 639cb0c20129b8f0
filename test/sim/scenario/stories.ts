/** Beginnings of scenarios. Each leads to clauses of the rules of a rollout that independent choices rarely reach. */
import type { Scenario, Step } from "./types.ts";
import type { Definition } from "./workload.ts";

export interface Story extends Pick<Scenario, "steps" | "historyLimit"> {
  readonly service: Definition;
}

const service = "a";
const release = (change: Definition, wait = 15): Step => ({
  do: "edit and deploy",
  service,
  change: { mistyped: false, ...change },
  wait,
});
const good = (wait?: number) => release({ program: "server" }, wait);
const bad = (wait?: number) => release({ program: "crashes while starting" }, wait);
const mistyped = release({ mistyped: true });
const deploy = (wait = 15): Step => ({ do: "deploy", wait });
const outage = (seconds: number, wait = 15): Step => ({ outside: "a dependency is down", service, seconds, wait });
const crashes = (wait?: number) => outage(0.1, wait);
const oneShot = { program: "quick one-shot" } as const;

export const stories: readonly Story[] = [
  { service: { replicas: 3 }, steps: [bad(), deploy(), bad(25), { do: "scale", service, replicas: 2 }] },
  { service: { replicas: 2, monitor: 90 }, steps: [good(75)] },
  {
    service: { replicas: 3 },
    steps: [bad(8), { outside: "the new version starts to work", service, wait: 25 }, crashes()],
  },
  {
    service: { replicas: 2, monitor: 20, onFailure: "continue" },
    steps: [good(40), release({ program: "cannot start" }), good()],
  },
  { service: { ...oneShot, restart: "on-failure" }, steps: [release(oneShot), release(oneShot)] },
  { service: { replicas: 3 }, steps: [release(oneShot), deploy()] },
  { service: {}, steps: [good(), outage(30, 8), deploy(4), deploy(4)] },
  { service: { replicas: 4, failureRatio: 0.5 }, steps: [bad(40)] },
  { service: { replicas: 2, attempts: 1 }, steps: [bad(25), deploy(25), crashes(75), crashes()] },
  { service: { mode: "global" }, steps: [bad(), { do: "pause", host: "w1", wait: 1 }, good(30)] },
  { service: { mode: "global" }, steps: [{ outside: "a node is sick", service, host: "m2", wait: 30 }, good(45)] },
  { service: { replicas: 2 }, steps: [mistyped, { outside: "the old versions stop working", service }] },
  {
    service: { replicas: 2, healthCheck: true },
    steps: [mistyped, { outside: "the old versions stop working", service, how: "is never healthy", wait: 30 }],
  },
  { service: { network: true }, steps: [release({ mistyped: true, network: false }), crashes()] },
  { service: { replicas: 2, mount: "volume", stay: true, constraint: "node.hostname==w1" }, steps: [bad(), crashes()] },
  {
    service: { replicas: 2, mount: "nfs" },
    historyLimit: 0,
    steps: [bad(), release({ mistyped: true }, 30), mistyped, crashes()],
  },
  { service: { mode: "global", mount: "volume" }, steps: [bad(), crashes()] },
  {
    service: { replicas: 2, monitor: 20, healthCheck: true },
    steps: [deploy(10), good(8), good(8), deploy(1), release({ program: "slow to start" }, 4), good()],
  },
  { service: { replicas: 3, monitor: 20 }, steps: [good(50), { do: "rollback", service }] },
  { service: { startFirst: true, monitor: 20 }, steps: [good(25)] },
  { service: { startFirst: true, network: "host" }, steps: [good()] },
  { service: { replicas: 3, monitor: 20, trial: false }, steps: [good()] },
  {
    service: { constraint: "node.hostname==w1" },
    steps: [release({ mistyped: true, constraint: "node.role==manager" }), crashes()],
  },
  { service: {}, steps: [release({ mistyped: true, network: true }), crashes()] },
  { service: {}, steps: [release({ mistyped: true, port: "host" }), crashes()] },
  { service: { mount: "volume", stay: true }, steps: [release({ mistyped: true, stay: false }), crashes()] },
];
