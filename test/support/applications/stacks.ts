/** The example stacks and a single PostgreSQL: how to deploy each, and how to see that it is whole. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { ask } from "../../../bench/support/api.ts";
import { despiteErrors, eventually, HANG_TIMEOUT_MS } from "../wait.ts";
import { PASSWORD, startClient, type Target } from "./client.ts";
import type { ImageName } from "./images.ts";
import { type Swarm, workers } from "./swarm.ts";

const examples = join(import.meta.dirname, "../../../docs/examples");

export interface Stack {
  readonly title: string;
  readonly file: string;
  /** The service that a release updates, and its image. */
  readonly service: string;
  readonly image: ImageName;
  /** The workers that run it, if not all. */
  readonly hosts?: readonly string[];
  readonly proxyImage?: ImageName;
  readonly target: (swarm: Swarm) => Target;
  /** The host whose loss matters most. Throws while the application is not ready for a failover. */
  readonly leader: (swarm: Swarm) => Promise<string>;
}

async function hostOfSlot(swarm: Swarm, service: string, slot: number): Promise<string> {
  const task = (await swarm.runningTasks(service)).find(({ Slot }) => Slot === slot);
  return await swarm.hostOfTask(task ?? assert.fail(`${service}.${slot} is not running`));
}

async function exec(swarm: Swarm, host: string, service: string, command: string): Promise<string> {
  const id = await swarm.lab.ok(host, "ps", "--quiet", "--filter", `label=com.docker.swarm.service.name=${service}`);
  return await swarm.lab.ok(host, "exec", id, ...command.split(" "));
}

export const stacks = {
  patroni: {
    title: "Patroni",
    file: join(examples, "patroni.yml"),
    service: "app_patroni",
    image: "patroni",
    proxyImage: "patroni",
    target: ({ manager }) => ({ protocol: "postgres", network: "host", host: manager.address }),
    async leader(swarm) {
      const cluster = await exec(swarm, "manager", "app_haproxy", "curl -fsm3 http://patroni:8008/cluster");
      const members: { name: string; role: string; state: string; timeline: number }[] = JSON.parse(cluster).members;
      const leader = members.find(({ role }) => role === "leader") ?? assert.fail(cluster);
      const current = members.filter(({ state, timeline }) => state === "running" && timeline === leader.timeline);
      assert.deepEqual(current.map(({ role }) => role).sort(), ["leader", "replica", "sync_standby"], cluster);
      return leader.name;
    },
  },
  redis: {
    title: "Redis",
    file: join(examples, "redis.yml"),
    service: "app_redis",
    image: "redis:7",
    target: () => ({ protocol: "redis", network: "app_default", host: "sentinel" }),
    async leader(swarm) {
      const slots = new Set<number>();
      for (const worker of workers) {
        const info = await exec(swarm, worker, "app_sentinel", "redis-cli -p 26379 info sentinel");
        const [, slot] =
          /sentinel_tilt:0.*status=ok,address=redis-(\d):6379,slaves=[2-9],sentinels=3/s.exec(info) ??
          assert.fail(info);
        slots.add(Number(slot));
      }
      const [slot] = slots;
      assert.ok(slot && slots.size === 1, "the Sentinels disagree");
      const host = await hostOfSlot(swarm, "app_redis", slot);
      for (const service of ["app_redis", "app_sentinel"])
        assert.match(await exec(swarm, host, service, "grep Uid /proc/1/status"), /999/, `the user of ${service}`);
      const info = await exec(swarm, host, "app_redis", "redis-cli info replication");
      assert.equal(info.match(/state=online,offset=\d+,lag=[01]\b/g)?.length, 2, info);
      return host;
    },
  },
  web: {
    title: "web",
    file: join(examples, "web.yml"),
    service: "app_web",
    image: "nginx",
    proxyImage: "traefik:v3",
    target: ({ manager }) => ({ protocol: "http", network: "host", host: manager.address }),
    // A host with exactly one task, so that every loss takes the same share.
    async leader(swarm) {
      const hosts = await Promise.all((await swarm.runningTasks("app_web")).map(swarm.hostOfTask));
      return hosts.find((host) => hosts.indexOf(host) === hosts.lastIndexOf(host)) ?? assert.fail(`tasks on ${hosts}`);
    },
  },
  postgres: {
    title: "PostgreSQL",
    file: join(import.meta.dirname, "postgres.yml"),
    service: "app_postgres",
    hosts: ["worker-1"],
    image: "patroni",
    target: () => ({ protocol: "postgres", network: "app_default", host: "postgres" }),
    leader: (swarm) => hostOfSlot(swarm, "app_postgres", 1),
  },
} satisfies Record<string, Stack>;

/** Waits until the application is ready for a failover, and returns its leader's host. */
export function whole(swarm: Swarm, stack: Stack): Promise<string> {
  const attempt = async () => (await swarm.isComplete()) && (await stack.leader(swarm));
  return eventually(`${stack.title} is whole`, despiteErrors(attempt), 2 * HANG_TIMEOUT_MS);
}

/** Deploys the unchanged file, and returns a client that is being served. */
export async function deploy(swarm: Swarm, stack: Stack) {
  await swarm.provide(stack.image, stack.hosts ?? workers);
  if (stack.proxyImage) await swarm.provide(stack.proxyImage, ["manager"]);
  await ask(swarm.manager, "POST", "/secrets/create", { Name: "db_password", Data: btoa(PASSWORD) });
  await swarm.lab.ok("manager", "stack", "deploy", "--resolve-image=never", "--compose-file", stack.file, "app");
  await whole(swarm, stack);
  const client = await startClient(swarm, stack.target(swarm));
  await client.served();
  return client;
}
