/**
 * The nodes of `bench/scale.ts`, all in this process. Each joins with the token, has its own certificate and
 * connection, and runs the real agent. Only containers are simulated, and the agent's state is held in memory.
 */
import { createLogger, nullLogger } from "../../src/base/log.ts";
import type { Agent } from "../../src/swarm/agent/agent.ts";
import { joinAs, rootOf } from "./join.ts";
import { answer, usage } from "./process.ts";
import { IdleHost } from "./scale-host.ts";

/** The number of nodes that join concurrently. */
const JOIN_CONCURRENCY = 50;
const agents: Agent[] = [];
let registered = 0;
/** The start of each node's current session, in wall-clock milliseconds. */
const sessions = new Map<string, { id: string; since: number }>();
const log = process.env.SKEIN_BENCH_LOG
  ? createLogger((line) => process.stderr.write(`${line}\n`), "warn")
  : nullLogger;

async function join(index: number, managers: readonly string[], token: string, rootPem: string): Promise<void> {
  const addr = managers[index % managers.length] ?? "";
  const heard = (nodeId: string, id: string) => {
    if (sessions.get(nodeId)?.id !== id) sessions.set(nodeId, { id, since: Date.now() });
  };
  agents.push(await joinAs(new IdleHost(`node-${index}`), { addr, token, rootPem, log, heard }));
  registered++;
}

answer(
  {
    join: async ({ count, managers, token }: { count: number; managers: string[]; token: string }) => {
      const rootPem = await rootOf(managers[0] ?? "", token);
      let next = 0;
      const worker = async () => {
        while (next < count) await join(next++, managers, token, rootPem);
      };
      await Promise.all(Array.from({ length: JOIN_CONCURRENCY }, worker));
    },
    registered: () => registered,
    sessionsSince: (time: number) => [...sessions.values()].filter(({ since }) => since >= time).length,
    usage,
  },
  async () => {},
);
