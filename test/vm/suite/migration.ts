/** docs/migrate.md on a kernel where Docker's virtual IPs, routing mesh and encrypted networks work. */
// @user-mode
// @slowed-clock
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { TestLab } from "../../support/lab.ts";
import { migrationHosts, runMigration } from "../../support/migration.ts";
import { labSite } from "../../support/migration-lab.ts";

test("a swarm goes to Skein and back under load, and loses no request and no row", async () => {
  const hosts = { names: migrationHosts, dockerd: migrationHosts, images: [] };
  await using lab = await TestLab.up("rfvm", "10.170.0.0/24", hosts);
  await runMigration(labSite(lab, true), (step) => console.log(new Date().toISOString(), step)).catch((error) => {
    // A host that gossip takes for dead loses its names and routes, so this explains most failed requests.
    const gossip = lab.lab.spec.hosts.flatMap(({ name, logFile }) => {
      const lines = readFileSync(logFile, "utf8").match(/^.*(memberlist|gossip|networkdb).*$/gim) ?? [];
      return lines.map((line) => `${name}: ${line}`);
    });
    throw new Error([error.stack, ...gossip].join("\n"));
  });
});
