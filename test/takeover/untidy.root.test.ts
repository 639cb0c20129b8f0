/** Generated hosts either go to Skein and back without a difference, or `check` stops them for a reason that is true. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { dockerHost, dockerVariants } from "../interop/support/takeover-host.ts";
import type { TestLab } from "../support/lab.ts";
import { seedRange } from "../support/long-form.ts";
import { takeover } from "../support/takeover.ts";
import { UntidyHost } from "./untidy-host.ts";

interface Finding {
  readonly verdict: string;
  readonly object: string;
  readonly problem: string;
}

/** Asks the engine itself whether a finding is true. One that is not known here is not. */
async function isTrue(host: UntidyHost, { object, problem }: Finding): Promise<boolean> {
  const name = object.split(" ")[1] ?? "";
  const shown = async (...args: string[]) => (await host.docker(...args)).stdout;
  const tasks = async (format: string) => {
    const ids = await shown("ps", "-q", "-f", "is-task=true", "-f", `label=com.docker.swarm.service.name=${name}`);
    return (await shown("inspect", "-f", format, ...ids.split("\n"))).split("\n");
  };
  const imageOf = (service: string) =>
    shown("service", "inspect", "-f", "{{.Spec.TaskTemplate.ContainerSpec.Image}}", service);
  if (problem.includes("awslogs"))
    return (await shown("inspect", "-f", "{{.HostConfig.LogConfig.Type}}", name)) === "awslogs";
  if (problem.includes("would not start again")) {
    await host.docker("unpause", name);
    return (await host.docker("restart", name)).code !== 0;
  }
  if (problem.includes("cannot keep its MAC address"))
    return (
      problem.includes("Docker 20.") &&
      host.history.some((line) => RegExp(`name=${problem.split(" ").at(-1)},mac`).test(line))
    );
  if (problem.includes("anonymous volume"))
    return (await tasks("{{range .Mounts}}{{len .Name}} {{end}}")).join().includes("64");
  if (problem.includes("is not on this host"))
    return (await host.docker("image", "inspect", await imageOf(name))).code !== 0;
  if (problem.includes("names another image")) {
    const named = await shown("image", "inspect", "-f", "{{.Id}}", await imageOf(name));
    return (await tasks("{{.Image}}")).some((id) => id !== named);
  }
  if (problem.includes("update is paused"))
    return (await shown("service", "inspect", "-f", "{{.UpdateStatus.State}}", name)) === "paused";
  return false;
}

/** Returns false if `check` stops the conversion. */
async function convert(lab: TestLab, host: UntidyHost, verb: "run" | "back"): Promise<boolean> {
  const explain = (text: string) => `skein takeover ${verb}: ${text}\n${host.history.join("\n")}`;
  const checked = await takeover(lab, "host", "check", { flags: ["--json"] });
  assert.equal(checked.stderr, "", explain(checked.stderr));
  const findings: Finding[] = JSON.parse(checked.stdout).findings;
  // The lab has no registry.
  const blockers = findings.filter(
    ({ verdict, problem }) => verdict !== "warn" && !(verb === "back" && problem.includes("registry")),
  );
  for (const blocker of blockers) assert.ok(await isTrue(host, blocker), explain(JSON.stringify(blocker)));
  if (blockers.length > 0) return false;

  const before = await host.observe();
  const { code, stdout, stderr } = await takeover(lab, "host", verb, { flags: verb === "back" ? ["--accept"] : [] });
  assert.deepEqual([code, stderr], [0, ""], explain(stderr + stdout));
  await host.settled();
  const after = await host.observe();
  const isAnnounced = (key: string) => stdout.includes(`Docker keeps ${key.replace(/^image /, "")}, which was removed`);
  const changed = Object.keys({ ...before, ...after }).filter((key) => before[key] !== after[key] && !isAnnounced(key));
  assert.deepEqual(
    changed,
    [],
    explain(changed.map((key) => `${key}: ${before[key]} became ${after[key]}`).join("\n")),
  );
  return true;
}

const seeds = seedRange(30, 30);
let returned = 0;

for (const seed of seeds) {
  // Half of them on Docker 20.10.
  const variant = dockerVariants[seed % 2 === 0 ? 0 : 1 + ((seed >> 1) % 2)] ?? assert.fail();
  test(`seed ${seed}, with ${variant.title}`, async (t) => {
    await using lab = await dockerHost(`tkmess${seeds[0]}`, `10.171.${100 + ((seeds[0] ?? 0) % 100)}.0/24`, variant);
    await lab.swarm();
    // Copying it would take most of the time.
    await lab.ok("host", "rmi", "skein/box");
    const host = new UntidyHost(lab, seed);
    await host.operate(25, true);
    if (!(await convert(lab, host, "run"))) return t.diagnostic(`seed ${seed}: check stopped the takeover`);
    await host.operate(6, false);
    if (!(await convert(lab, host, "back"))) return t.diagnostic(`seed ${seed}: check stopped the return`);
    returned++;
  });
}

test("at least two thirds convert and return", { skip: seeds.length < 30 && "needs 30 seeds" }, (t) => {
  t.diagnostic(`${returned} of ${seeds.length} returned`);
  assert.ok(returned >= (2 * seeds.length) / 3, `${returned} of ${seeds.length}`);
});
