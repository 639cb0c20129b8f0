/**
 * A large stack on two hosts, beside the real Docker Engine of this machine, one after the other. Each service has a network of
 * its own and one with all others, a published port and a secret. Root. `bin/node bench/stack.ts [SERVICES] [skein]`.
 */
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import { hostOf } from "../src/lab/lab.ts";
import { eventually, TestLab } from "../test/support/lab.ts";
import { ask } from "./support/api.ts";
import { row, timed } from "./support/rows.ts";
import { engineShare } from "./support/usage.ts";

const [count = "60", only] = process.argv.slice(2);
const numbers = Array.from({ length: Number(count) }, (_, n) => n);
const names = ["manager", "worker"];
const PATIENCE_MS = 300_000;
const IDLE_MS = 30_000;

const dir = mkdtempSync(join(tmpdir(), "skein-stack-"));
process.once("exit", () => removeTree(dir));

function composeFile(version: string): string {
  const service = (n: number) => ({
    image: "skein/box",
    command: ["sleep", "100000"],
    stop_signal: "SIGKILL",
    environment: [version],
    ports: [`${9000 + n}:80`],
    networks: [`n${n}`, "all"],
    secrets: ["key"],
  });
  const file = join(dir, "stack.json");
  const services = Object.fromEntries(numbers.map((n) => [`s${n}`, service(n)]));
  const networks = Object.fromEntries(["all", ...numbers.map((n) => `n${n}`)].map((name) => [name, {}]));
  writeFileSync(join(dir, "key"), "secret");
  writeFileSync(file, JSON.stringify({ version: "3.8", services, networks, secrets: { key: { file: "key" } } }));
  return file;
}

interface Task {
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
  readonly Spec: { readonly ContainerSpec: { readonly Env: readonly string[] } };
}

/** Figures by their name and unit. */
async function measure(dockerd: readonly string[]): Promise<Map<string, number>> {
  await using lab = await TestLab.up("stack", "10.74.6.0/24", { names, dockerd });
  await lab.swarm();
  const list = async <T>(host: string, path: string): Promise<T[]> =>
    JSON.parse((await ask(lab.host(host), "GET", path)).text);
  const deploy = async (version: string) => {
    await lab.ok("manager", "stack", "deploy", "--resolve-image", "never", "-c", composeFile(version), "big");
    const runs = ({ DesiredState, Spec, Status }: Task) =>
      DesiredState === "running" && Status.State === "running" && Spec.ContainerSpec.Env.includes(version);
    const all = async () => (await list<Task>("manager", "/tasks")).filter(runs).length === numbers.length;
    await eventually("all tasks run", all, PATIENCE_MS);
  };
  const remove = async () => {
    await lab.ok("manager", "stack", "rm", "big");
    const left = async () => (await Promise.all(names.map((host) => list(host, "/containers/json?all=1")))).flat();
    await eventually("no container is left", async () => (await left()).length === 0, PATIENCE_MS);
  };
  const idle = async () => {
    await delay(IDLE_MS);
    return await engineShare(hostOf(lab.lab, "worker").state.init.pid, IDLE_MS);
  };
  return new Map([
    ["stack deploy → all Running; s", (await timed(() => deploy("V=1"))) / 1000],
    ["processor time of the worker's engine, idle with half of them; %", await idle()],
    ["stack deploy with every service changed → all Running; s", (await timed(() => deploy("V=2"))) / 1000],
    ["stack rm → no container left; s", (await timed(remove)) / 1000],
  ]);
}

const ours = await measure([]);
const theirs = only === "skein" ? undefined : await measure(names);
for (const [key, figure] of ours) {
  const [name = "", unit = ""] = key.split("; ");
  row(name, unit, [figure], [theirs?.get(key) ?? []].flat());
}
