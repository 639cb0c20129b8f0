/** An Ansible playbook for Docker runs unchanged before and after a takeover, and the same ports stay open and closed. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { openSite } from "../support/machine.ts";
import { install } from "../support/package.ts";
import { eventually } from "../support/wait.ts";

/** Of a Compose project, of services in host mode, and of the routing mesh. */
const ports = [
  { open: 8080, closed: 8081 },
  { open: 8082, closed: 8083 },
  { open: 8084, closed: 8085, isMesh: true },
];

test("a playbook with daemon.json, ufw, a Compose unit and a stack", async (t) => {
  await using site = await openSite("10.233.3.0/24");
  const machine = await site.machine("host");
  const sh = (command: string) => machine.run(command, { env: { DEBIAN_FRONTEND: "noninteractive" } });
  machine.download("ansible", "python3-apt", "docker-compose", "ufw");
  await sh("apt-get install -y ansible-core python3-apt");
  // Installing all of the package's collections would take minutes.
  await sh(`dpkg-deb --fsys-tarfile /var/cache/apt/archives/ansible_*.deb |
tar -xC / --wildcards '*/ansible_collections/community/general/*' '*/ansible_collections/community/docker/*'`);
  await sh("mkdir -p box/bin; cp /bin/busybox box/bin; tar -C box -cf box.tar .");
  machine.copy(join(import.meta.dirname, "playbook.yml"), "root/");

  async function play(edition: number): Promise<string> {
    const said = await sh(`ansible-playbook -e edition=${edition} playbook.yml >log 2>&1; s=$?; cat log; exit $s`);
    assert.equal(await sh("docker info -f '{{.Labels}}'"), `[edition=${edition}]`);
    return said;
  }
  const request = (port: number) => `timeout 3 bash -c ': </dev/tcp/${machine.address}/${port}'`;
  const isOpen = (port: number) =>
    promisify(execFile)("nsenter", [`--net=${site.gateway.netns}`, "sh", "-c", request(port)]).then(
      () => true,
      () => false,
    );
  async function assertPorts(engine: "Docker" | "Skein"): Promise<void> {
    assert.equal((await sh("docker version")).includes("Skein") ? "Skein" : "Docker", engine);
    const hasMesh = engine === "Skein" || (await machine.attempt("test -e /proc/net/ip_vs")).code === 0;
    if (!hasMesh) t.diagnostic("Docker's routing mesh was not tried: this kernel lacks IPVS");
    for (const { open, closed } of ports.filter(({ isMesh }) => hasMesh || !isMesh)) {
      await eventually(`${engine}: port ${open} is open`, () => isOpen(open));
      const isServed = async () => (await machine.attempt(request(closed))).code === 0;
      await eventually(`${engine}: the host itself reaches port ${closed}`, isServed);
      assert.ok(!(await isOpen(closed)), `${engine}: port ${closed} is closed`);
    }
  }
  async function reboot(): Promise<void> {
    await machine.powerOff();
    await machine.boot();
  }

  await play(1);
  await reboot();
  await assertPorts("Docker");

  assert.equal((await install(machine)).code, 0);
  await sh("skein takeover run --yes");
  await assertPorts("Skein");
  assert.match(await play(1), / changed=0 /);
  assert.match(await play(2), /HANDLER \[Restart Docker\]/);
  await assertPorts("Skein");
  await reboot();
  await assertPorts("Skein");
  assert.equal((await machine.attempt("pgrep -x dockerd")).stdout, "");
});
