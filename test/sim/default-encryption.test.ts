/** A stack and its network are recreated while the default encryption, the swarm's settings and the leader change. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { seedRange } from "../support/long-form.ts";
import { random } from "../support/random.ts";
import { isUp } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { SimWorld } from "./world.ts";

/** With `lacking`, that host's kernel has no WireGuard. */
async function play(seed: number, lacking?: string): Promise<void> {
  using world = new SimWorld({ seed, stack: { a: { network: true, replicas: 3 } } });
  const { cluster, operator } = world;
  for (const { name, machine } of cluster.hosts) machine.hasWireguard = name !== lacking;
  await world.start();
  await cluster.time.advanceAsync(10_000);
  const below = random(seed);
  const control = () => (cluster.leader ?? assert.fail("no leader")).control;
  const call = (method: string, url: string, body?: unknown) => world.finish(operator.call(method, url, body));
  let isDefault = false;

  async function deployOnNewNetwork(options: Record<string, string>): Promise<void> {
    await world.finish(operator.perform({ do: "stack rm" }));
    await cluster.time.advanceAsync(15_000);
    const name = "backend";
    await world.finish(control().removeNetwork(cluster.view.byName("network", name)?.id ?? ""));
    const spec = create(NetworkSpecSchema, { annotations: { name }, driverConfig: { name: "overlay", options } });
    const network = await world.finish(control().createNetwork(spec));
    const getsDefault = isDefault && Object.keys(options).length === 0;
    assert.equal(network.spec?.driverConfig?.options.encrypted, getsDefault ? "wireguard" : options.encrypted);
    await world.finish(operator.perform({ do: "deploy the first file" }));
  }

  async function changeDefault(): Promise<void> {
    const changing = world.finish(control().setWireguardByDefault(!isDefault));
    if (lacking) return await assert.rejects(changing, new RegExp(`lacks WireGuard on .*${lacking}`));
    await changing;
    isDefault = !isDefault;
  }

  async function updateSwarm(): Promise<void> {
    const { Version, Spec } = await call("GET", "/swarm");
    await call("POST", `/swarm/update?version=${Version.Index}&rotateWorkerToken=true`, Spec);
  }

  const actions = [
    () => deployOnNewNetwork({}),
    () => deployOnNewNetwork({ "skein.encrypted": "false" }),
    () => deployOnNewNetwork({ encrypted: "wireguard" }),
    updateSwarm,
    () => inject(cluster, { fault: "leader change" }),
  ];
  const shuffled = () =>
    actions
      .map((action) => ({ action, rank: below(1000) }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ action }) => action);
  await deployOnNewNetwork({});
  for (const action of [changeDefault, ...shuffled(), changeDefault, ...shuffled()]) {
    await action();
    await cluster.time.advanceAsync(15_000);
    assert.equal((await call("GET", "/skein/v1/swarm/encryption")).default, isDefault ? "wireguard" : "none");
    assert.equal(cluster.view.all("task").filter(isUp).length, 3, `seed ${seed}`);
  }
  assert.deepEqual([...world.violations, ...cluster.errors], [], `seed ${seed}`);
}

test("each network gets the default of its time, through elections and updates of the swarm", async () => {
  for (const seed of seedRange(2, 100)) await play(seed);
});

test("a node without WireGuard prevents the default, and gets no task that needs it", async () => {
  for (const seed of seedRange(1, 50)) await play(seed, "w1");
});
