/** `docker swarm init` on a globally routable address. `vm/suite/default-encryption-init.ts` repeats this on a kernel with WireGuard. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { hasKernelFeature } from "../../src/kernel/feature.ts";
import { TestLab } from "../support/lab.ts";

const PUBLIC = "1.2.3.4";

test("a globally routable data path address makes WireGuard the default, or the error names the setting", async () => {
  await using lab = await TestLab.up("pubinit", "10.81.5.0/24", { hosts: 1 });
  const docker = (...args: string[]) => lab.ok("manager", ...args);
  const init = (...args: string[]) => lab.try("manager", "swarm", "init", ...args);
  const optionOf = (network: string) => docker("network", "inspect", "-f", '{{index .Options "encrypted"}}', network);
  const { address } = lab.host("manager");
  // Without a default route, no packet with the address can leave the lab.
  const setUp = await lab.in("manager", "sh", "-ec", `ip route flush 0/0; ip address add ${PUBLIC}/32 dev eth0`);
  assert.equal(setUp.code, 0, setUp.stderr);

  for (const flags of [
    ["--advertise-addr", PUBLIC],
    ["--advertise-addr", address, "--data-path-addr", PUBLIC],
  ]) {
    const { stderr } = await init(...flags);
    if (hasKernelFeature("wireguard")) {
      assert.equal(stderr, "");
      await docker("network", "create", "-d", "overlay", "app");
      assert.deepEqual([await optionOf("ingress"), await optionOf("app")], ["wireguard", "wireguard"]);
      await docker("swarm", "leave", "--force");
    } else {
      assert.match(stderr, /with WireGuard, but .* "swarm-default-encryption": "none"/);
      assert.equal(await docker("info", "-f", "{{.Swarm.LocalNodeState}}"), "inactive");
    }
  }

  assert.equal((await init("--advertise-addr", PUBLIC, "--data-path-addr", address)).stderr, "");
  assert.equal(await optionOf("ingress"), "");
});
