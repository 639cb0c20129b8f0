/**
 * Runs random concurrent commands amid random exits, slow starts and daemon restarts. Checks that each response was
 * true, and at the end that everything that was stopped stays stopped.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SkeinError } from "../../../../../src/base/errors.ts";
import type { Status } from "../../../../../src/engine/store/container-states.ts";
import { seedRange } from "../../../../support/long-form.ts";
import { random } from "../../../../support/random.ts";
import { request, settle, type TestHost, testHost } from "../../fakes.ts";

/** None of these is an id prefix. */
const names = ["x0", "x1", "x2"];
const policies = ["always", "unless-stopped", "on-failure", "no"];

function stateOf(host: TestHost, name: string): Status | "gone" {
  try {
    return host.engine.containers.state(name).status;
  } catch {
    return "gone";
  }
}

const moving = (status: Status | "gone") => status === "running" || status === "paused" || status === "restarting";

/** The postcondition of each successful command. */
const promises = {
  start: (status) => status !== "created",
  stop: (status) => !moving(status),
  restart: (status) => status !== "created",
  kill: (status) => !moving(status),
  "rm -f": (status) => status === "gone",
  pause: (status) => status === "paused",
  unpause: (status) => status !== "paused",
} satisfies Record<string, (status: Status | "gone") => boolean>;
type Command = keyof typeof promises;
const commands = Object.keys(promises) as Command[];

function run({ engine: { containers } }: TestHost, command: Command, name: string): Promise<unknown> {
  switch (command) {
    case "start":
      return containers.start(name);
    case "stop":
      return containers.stop(name, { timeout: 1 });
    case "restart":
      return containers.restart(name, { timeout: 1 });
    case "kill":
      return containers.kill(name, "");
    case "rm -f":
      return containers.remove(name, { force: true, volumes: true });
    case "pause":
      return containers.pause(name);
    case "unpause":
      return containers.unpause(name);
  }
}

async function session(seed: number): Promise<void> {
  const pick = random(seed);
  await using host = await testHost();
  // Starts and exits take time, so that commands overlap with them.
  const slow = () => new Promise<void>((resolve) => host.clock.after(pick(300), resolve));
  const { createSandbox, removeSandbox } = host.network;
  host.network.createSandbox = async (asked) => {
    await slow();
    return await createSandbox(asked);
  };
  host.network.removeSandbox = async (id) => {
    await slow();
    await removeSandbox(id);
  };
  const { start } = host.runtime;
  host.runtime.start = async (spec) => {
    await slow();
    if (pick(8) === 0) throw new Error("no space left on device");
    return await start.call(host.runtime, spec);
  };
  // Some processes ignore SIGTERM.
  host.runtime.onSignal = (process, signal) => {
    if (signal === 9 || pick(3) > 0) host.clock.after(pick(200), () => process.end(128 + signal));
  };
  const make = (name: string) =>
    host.engine.containers.create(request({ name, host: { RestartPolicy: { Name: policies[pick(4)] } } }));
  for (const name of names) await make(name);
  /** Commands in progress per container. With a concurrent command, a response may be true only briefly. */
  const busy = new Map(names.map((name) => [name, 0]));
  const faults: string[] = [];
  const trail: string[] = [];
  for (let step = 0; step < 120; step++) {
    const name = names[pick(names.length)] ?? "x0";
    const command = commands[pick(commands.length)] ?? "stop";
    if (pick(3) === 0) {
      const process = host.runtime.processes.get(
        stateOf(host, name) === "gone" ? "" : host.engine.containers.resolve(name),
      );
      process?.end(pick(2));
    } else if (stateOf(host, name) === "gone" && busy.get(name) === 0) {
      await make(name);
    } else {
      const alone = busy.get(name) === 0;
      let disturbed = !alone;
      busy.set(name, (busy.get(name) ?? 0) + 1);
      trail.push(`${command} ${name}`);
      const others = trail.length;
      void run(host, command, name).then(
        () => {
          busy.set(name, (busy.get(name) ?? 0) - 1);
          disturbed ||= trail.slice(others).some((entry) => entry.endsWith(name));
          const status = stateOf(host, name);
          if (!disturbed && !promises[command](status)) faults.push(`${command} ${name}: done, and it is ${status}`);
        },
        (error: unknown) => {
          busy.set(name, (busy.get(name) ?? 0) - 1);
          const internal = !(error instanceof SkeinError) || error.code === "internal";
          if (internal && !String(error).includes("no space")) faults.push(`${command} ${name}: ${error}`);
          if (command === "rm -f" && !/No such container|already in progress/.test(String(error))) {
            faults.push(`rm -f ${name} was refused: ${error}`);
          }
        },
      );
    }
    if (pick(2) === 0) await host.clock.advanceAsync(pick(400));
    else await settle(1);
  }
  await host.clock.advanceAsync(60_000);
  assert.deepEqual([...busy.values()], [0, 0, 0], "every command gets a response");
  for (const name of names) {
    if (moving(stateOf(host, name))) await settled(host, host.engine.containers.stop(name, { timeout: 1 }));
  }
  const left = () => names.map((name) => stateOf(host, name)).filter(moving);
  assert.deepEqual(left(), []);
  await host.clock.advanceAsync(600_000);
  assert.deepEqual(left(), [], "what was stopped stays stopped");
  assert.equal(host.network.sandboxes.size, 0, "no network is left behind");
  assert.deepEqual(faults, []);
}

/** Advances the clock until `work` is done. */
async function settled(host: TestHost, work: Promise<void>): Promise<void> {
  let done = false;
  const end = work.finally(() => {
    done = true;
  });
  for (let n = 0; n < 600 && !done; n++) await host.clock.advanceAsync(100);
  await end;
}

for (const seed of seedRange(12, 300)) test(`random commands and exits, seed ${seed}`, () => session(seed));
