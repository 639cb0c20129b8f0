/** The hosts of a lab as the site of a migration. */
import assert from "node:assert/strict";
import { dirname } from "node:path";
import { dockerCli, dockerOk } from "../../src/lab/docker.ts";
import { runCommand } from "../../src/lab/process.ts";
import type { TestLab } from "./lab.ts";
import type { MigrationSite } from "./migration.ts";
import { convert, takeover } from "./takeover.ts";

export const labSite = (lab: TestLab, isFullKernel: boolean): MigrationSite => ({
  hosts: lab.lab.spec.hosts,
  isFullKernel,
  async sh(host, command) {
    const env = [`DOCKER_HOST=unix://${lab.host(host).socket}`, `PATH=${dirname(dockerCli())}:${process.env.PATH}`];
    const { code, stderr, stdout } = await runCommand(["env", ...env, "sh", "-c", command], { timeoutMs: 600_000 });
    assert.equal(code, 0, `${host}: ${command}: ${stderr}`);
    return stdout.trim();
  },
  load: (host, archive) => dockerOk(lab.host(host), ["load", "-q"], { input: archive }),
  async takeover(host, verb, flags) {
    if (verb !== "prepare") return await convert(lab, host, verb, { flags });
    const { code, stderr, stdout } = await takeover(lab, host, verb);
    return assert.equal(code, 0, stdout + stderr);
  },
});
