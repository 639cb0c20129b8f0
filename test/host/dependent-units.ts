/** The units that depend on Docker run again after a takeover, whatever its outcome, and never without their volumes. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { addDependentUnits, assertDependentsRun, dependentUnits } from "../support/dependent-units.ts";
import { boxImage, type Machine, openSite, type Site } from "../support/machine.ts";
import { install } from "../support/package.ts";
import { eventually } from "../support/wait.ts";

let site: Site;
let machine: Machine;
let starts = 0;

const sh = (command: string) => machine.run(command, { env: { DEBIAN_FRONTEND: "noninteractive" } });

/** Each container adds a line to its volume when it starts. */
async function assertStartedOnce(engine: "Docker" | "Skein"): Promise<void> {
  starts++;
  assert.equal((await sh("docker version")).includes("Skein") ? "Skein" : "Docker", engine);
  await assertDependentsRun(machine);
  const counts = `for unit in ${dependentUnits}; do wc -l </var/lib/${engine.toLowerCase()}/volumes/$unit/_data/starts; done | uniq`;
  await eventually(`each has started ${starts} times`, async () => (await sh(counts)) === String(starts));
  assert.equal(await sh("find /etc/systemd -name '*takeover*'"), "");
}

before(async () => {
  site = await openSite("10.233.2.0/24");
  machine = await site.machine("host");
  await sh("apt-get install -y docker.io");
  assert.equal((await install(machine)).code, 0);
  // Docker 20.10 cannot import an image with a stop signal.
  await sh(boxImage.replace("--change 'STOPSIGNAL SIGINT'", ""));
  await addDependentUnits(machine);
  await assertStartedOnce("Docker");
});
after(() => site?.[Symbol.asyncDispose]());

test("check lists the active ones", async () => {
  const listed = [...(await sh("skein takeover check")).matchAll(/^warn +(\w+)\.service: it is stopped first/gm)];
  assert.equal(listed.map(([, name]) => name).join(" "), dependentUnits);
});

test("after a failure", async () => {
  const dir = "/run/systemd/system/skeind.service.d";
  await sh(`mkdir ${dir}; printf '[Service]\\nExecStartPre=false\\n' >${dir}/fail.conf; systemctl daemon-reload`);
  assert.match((await machine.attempt("skein takeover run --yes")).stderr, /the conversion was undone/);
  await sh(`rm -r ${dir}; systemctl daemon-reload`);
  await assertStartedOnce("Docker");
});

test("after a takeover that a power failure has interrupted", async () => {
  await machine.attempt(
    `mkfifo said; skein takeover run --yes >said & while read -r line; do [ "$line" != "Stopping containers" ] || kill -9 $!; done <said`,
  );
  await machine.cut();
  await machine.boot();
  assert.match(await sh("skein takeover run --yes"), /Continue it\?.*now runs Skein/s);
  await assertStartedOnce("Skein");
});

test("after a failed return", async () => {
  await sh("mv /usr/sbin/dockerd .; cp /bin/false /usr/sbin/dockerd");
  const { stderr } = await machine.attempt("skein takeover back --yes");
  await sh("mv dockerd /usr/sbin/");
  assert.match(stderr, /the conversion was undone/);
  await assertStartedOnce("Skein");
});

test("after going back, also one that requires skeind.service", async () => {
  await sh("sed -i s/docker.service/skeind.service/ /etc/systemd/system/requires.service; systemctl daemon-reload");
  assert.match(await sh("skein takeover back --yes --accept"), /^confirm +requires\.service: it depends on skeind/m);
  await assertStartedOnce("Docker");
  assert.equal(await sh("grep -rl 'Written by' /etc/systemd /etc/dpkg; systemctl is-enabled docker"), "enabled");
});
