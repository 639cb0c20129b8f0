/** Five projects respond alike under `compose up` and `skein deploy`, and keep their rows. `--with case=NAME` selects. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { composeProjects, databaseDockerfiles } from "../support/applications/compose-projects.ts";
import { LabProject } from "../support/compose-project.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { postgresArchive } from "../support/postgres.ts";
import { eventually } from "../support/wait.ts";

const archive = await postgresArchive();
let lab: TestLab;

before(async () => {
  lab = await TestLab.up("projects", "10.198.1.0/24", { hosts: 2, images: ["basic", "web", "large"] });
  await lab.swarm();
  await lab.ok("manager", "load", "--input", archive);
  await using images = await LabProject.create(lab, "images", databaseDockerfiles);
  for (const name of Object.keys(databaseDockerfiles)) await images.shell(`docker build -t ${name} -f ${name} .`);
});
after(() => lab?.[Symbol.asyncDispose]());

describe("from Compose to the swarm", { concurrency: true }, () => {
  for (const [index, [name, files]] of Object.entries(composeProjects).entries()) {
    if (!name.includes(flags.with.case ?? "")) continue;
    test(`${name} keeps its responses and rows through the switch, a rebuild and a failed release`, async (context) => {
      const port = 8100 + index;
      await using project = await LabProject.create(lab, name, files(port));
      const get = async (query = "") =>
        (await lab.in("manager", "curl", "-sfm20", `127.0.0.1:${port}/${query}`)).stdout;
      const responds = (expected: string) =>
        eventually(`${name} responds as expected`, async () => {
          assert.equal(await get(), expected);
          return true;
        });

      await project.shell("docker compose build && docker compose up --detach");
      await eventually("the application is up", async () => (await get()).startsWith("first"));
      if (name === "admin")
        await eventually("the database is up", () => project.shell("docker exec db psql -lh 127.0.0.1 -U postgres"));
      await get("?row1");
      await eventually("the row is stored", async () => (await get()).endsWith("row1\n"));
      const underCompose = await get();

      await project.leaveCompose();
      context.diagnostic(underCompose + (await project.deploy("--yes")));
      await responds(underCompose);
      await project.shell("docker compose rm --force");
      await get("?row2");
      const withRows = (version: string) => `${underCompose.replace("first", version)}row2\n`;
      await responds(withRows("first"));

      const tasks = await project.taskIds();
      assert.match(await project.deploy(), /Nothing needs to change/);
      project.write({ "app/version": "second\n" });
      const tags = () => project.shell(`docker images --format '{{.Repository}}:{{.Tag}} {{.ID}}' '${name}*' | sort`);
      const tagsBefore = await tags();
      const plan = await project.deploy("--dry-run");
      context.diagnostic(plan);
      assert.match(plan, /restart +service \w+: replaces 1 task/);
      assert.doesNotMatch(plan, /restart +service \w+_(?:db|postgres|redis|nginx|proxy)/);
      assert.deepEqual([await project.taskIds(), await tags()], [tasks, tagsBefore]);

      await project.deploy("--yes");
      await responds(withRows("second"));

      project.write({ "app/version": "broken\n" });
      const failed = await project.tryDeploy("--yes");
      assert.equal(failed.code, 1, failed.stdout);
      assert.match(failed.stdout, /Last lines of task \w+:\n +broken/);
      // Only this project's server has a health check, which the broken version never passes.
      if (name === "api") assert.equal(await get(), withRows("second"));

      project.write({ "app/version": "third\n" });
      await project.deploy("--yes");
      await responds(withRows("third"));
    });
  }
});
