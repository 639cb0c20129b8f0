/** Runs client.py in a container on the manager. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { despiteErrors, eventually } from "../wait.ts";
import { lostWrites, parseRequests, type Request } from "./requests.ts";
import type { Swarm } from "./swarm.ts";

export const PASSWORD = "secret";
const STEADY_REQUESTS = 30;

export interface Target {
  readonly protocol: "postgres" | "redis" | "http" | "http-close";
  readonly network: string;
  readonly host: string;
}

export type Client = Awaited<ReturnType<typeof startClient>>;

export async function startClient(swarm: Swarm, { protocol, network, host }: Target) {
  const logFile = join(swarm.manager.runDir, "client.log");
  writeFileSync(logFile, "");
  await swarm.provide("client", ["manager"]);
  const mounts = ["-v", `${import.meta.dirname}/client.py:/client.py:ro`, "-v", `${logFile}:/log`];
  const options = ["--detach", "--name=client", `--network=${network}`, `--env=PGPASSWORD=${PASSWORD}`, ...mounts];
  await swarm.lab.ok(
    "manager",
    "run",
    ...options,
    "client",
    "sh",
    "-c",
    `python3 /client.py load ${protocol} ${host} >>/log 2>&1`,
  );
  const log = () => readFileSync(logFile, "utf8");
  const requests = () => parseRequests(log());

  return {
    requests,

    /** Waits until further requests have been served for three seconds without a failure. */
    async served(): Promise<void> {
      const before = requests().length;
      await eventually("the client is served", () => {
        const latest = requests().slice(before).slice(-STEADY_REQUESTS);
        assert.equal(latest.filter(({ isServed }) => isServed).length, STEADY_REQUESTS, log().slice(-500));
        return true;
      });
    },

    /** The numbers of those requests that were acknowledged and that the database lacks. */
    async lost(among: readonly Request[]): Promise<number[]> {
      if (protocol === "http" || protocol === "http-close") return [];
      const read = () => swarm.lab.ok("manager", "exec", "client", "python3", "/client.py", "stored", protocol, host);
      const stored = await eventually("the database is read", despiteErrors(read));
      return lostWrites(among, new Set(stored.split(" ").map(Number)));
    },
  };
}
