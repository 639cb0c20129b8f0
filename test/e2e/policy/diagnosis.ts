/** `policy check` and `trace` against real connections to the outside, and policy over time. */
import assert from "node:assert/strict";
import type { Trace } from "../../../src/diagnostics/trace/types.ts";
import { openNetNs } from "../../../src/kernel/netns.ts";
import { flags } from "../../support/flags.ts";
import { isLong } from "../../support/long-form.ts";
import { random } from "../../support/random.ts";
import { eventually } from "../../support/wait.ts";
import { outside } from "./outside.ts";
import { Place, reset, type World } from "./world.ts";
import type { DoctorReport } from "../../../src/diagnostics/doctor/types.ts";

const traceOf = (world: World, from: string, to: string) =>
  world.get<Trace>("a", `/skein/v1/trace?${new URLSearchParams({ from, to })}`);

/** The connections are made by a program in the task, with its own hosts file and search list. */
export async function randomEgress(world: World): Promise<void> {
  const seed = flags.seed ?? 68;
  const below = random(seed);
  const pick = <T>(from: readonly T[]): T => from[below(from.length)] as T;
  const options = [
    "--dns=10.175.0.53",
    "--dns-search=example.com",
    "--dns-option=ndots:1",
    `--host=pinned.example.com:${outside.cdn}`,
  ];
  const create = ["service", "create", "-d", "--no-resolve-image", "--constraint=node.hostname==b", "--network=plain"];
  await world.docker(...create, "--name=caller", "--stop-signal=SIGKILL", ...options, "skein/box", "sleep", "1d");
  const task = await world.task("b", "caller");
  const peers = ["internet", "10.175.0.0/24", outside.cdn, "api.example.com", "*.example.com", "pinned.example.com"];
  const hosts = [
    "api.example.com",
    "api",
    "intranet.example.com",
    "pinned.example.com",
    "alias.example.com",
    outside.api,
  ];
  for (let round = 0; round < (isLong ? 40 : 4); round++) {
    const labels = Object.fromEntries([0, 1].map(() => [pick(["to", "443.to", "5432.to"]), pick(peers)]));
    await world.label("caller", labels);
    for (const host of hosts) {
      const port = pick(["443", "5432"]);
      const [check, trace] = await Promise.all([
        // A short name that leads nowhere is an error.
        world.check("caller", host, port).then(
          ({ verdict }) => verdict === "allowed",
          () => false,
        ),
        traceOf(world, "caller", `${host}:${port}`),
      ]);
      const { code } = await world.lab.try(
        "b",
        "exec",
        task.id,
        "busybox",
        "nc",
        "-w",
        "5",
        host,
        port,
        "-e",
        "/bin/true",
      );
      const what = `seed ${seed}, round ${round}: ${host}:${port} with ${JSON.stringify(labels)}: ${trace.verdict.sentence}`;
      assert.deepEqual([check, trace.verdict.status === "ok"], [code === 0, code === 0], what);
      assert.doesNotMatch(trace.verdict.sentence, /not enforced/, what);
    }
  }

  await world.label("caller", { "443.to": "*.example.org" });
  assert.equal((await traceOf(world, "caller", "a.b.example.org:443")).verdict.status, "ok");
  assert.equal((await world.check("caller", "a.b.example.org", "443")).verdict, "allowed");
  assert.equal(await task.tcp(outside.wild, 443), "refused", "neither command opens the firewall");
  world.release(task);
  await world.docker("service", "rm", "caller");
}

/** The daemons' own TCP test must not be taken for a caller. */
export async function traceOnClosedNetwork(world: World): Promise<void> {
  const { ways } = await traceOf(world, "shop_proxy", "shop_api:8080");
  const steps = ways.flatMap((way) => way.steps.map(({ what }) => what));
  assert.ok(
    steps.includes("a TCP connection to the daemon of b on this network carries full-size segments"),
    `${steps}`,
  );
  const { findings } = await world.get<DoctorReport>("a", "/skein/v1/doctor");
  assert.deepEqual(
    findings.filter(({ check }) => ["data-path", "forwarding", "dns"].includes(check)),
    [],
  );
}

export async function flushedFirewall(world: World): Promise<void> {
  const task = await world.task("b", "site_server");
  using host = new Place(openNetNs(world.lab.host("b").netnsPath));
  await host.serve([444], ["0.0.0.0"]);
  await world.label("site_server", { "443.to": "api.example.com" });
  const forbidden = await eventually("a connection is opened before the repair", async () => {
    await host.sh("nft flush ruleset");
    return await task.connect(outside.host, 444).catch(() => undefined);
  });
  await reset("it is closed after the repair", forbidden);
}

export async function lostPolicy(world: World): Promise<void> {
  await world.label("site_server", {});
  await world.label("site_server", { "8080.from": "shop_api, nowhere" });
  assert.equal((await world.check("site_client", "site_server", "8080")).verdict, "refused");
  assert.deepEqual((await world.check("site_client", "site_server", "8080")).warnings, [
    "label skein.policy.8080.from of site_server names site/nowhere, which matches no service yet",
    "site_client can still reach site_server through its published port 8081, to which policy does not apply",
  ]);
  await world.label("site_server", { "8080.from": "site_other" });
  const [server, other] = [await world.task("b", "site_server"), await world.task("b", "site_other")];
  assert.equal(await other.tcp(server.on("plain").ipv4, 8080), "open", "a printed name is a caller");
  const { stderr } = await world.lab.try(
    "a",
    "service",
    "update",
    "-d",
    "--label-rm=skein.policy.8080.from",
    "site_server",
  );
  assert.match(stderr, /policy of site_server no longer restricts its inbound connections/);
  const events = await world.get<{ attributes: { warning: string } }[]>("a", "/skein/v1/events?about=policy_removed");
  assert.ok(events.some(({ attributes }) => stderr.includes(attributes.warning)));
}
