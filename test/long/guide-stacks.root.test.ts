/** Deploys the guide's stack files unchanged, with the guide's commands, and checks what it says about them. */
import assert from "node:assert/strict";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { guideStacks, readPage, stackBlocks } from "../support/guide.ts";
import { TestLab } from "../support/lab.ts";
import { manualBlocks, runLines, tryLine } from "../support/printed-commands.ts";
import { standInArchive } from "../support/stand-ins.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-guide-"));
let lab: TestLab;

const shell = (...lines: string[]) => runLines(lab, lines, scratch);
const sql = (query: string) =>
  eventually(
    query,
    despiteErrors(() => shell(`docker exec shop_db.1 psql -h localhost -U postgres -Atc "${query}"`)),
  );

before(async () => {
  const archive = await standInArchive("postgres");
  lab = await TestLab.up("guide", "10.197.41.0/24", { hosts: 1, images: ["web", "large"] });
  await shell(`docker load -q -i ${archive}`, "docker tag redis redis:7");
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

const checks: Record<(typeof guideStacks)[number]["page"], () => Promise<void>> = {
  async "services.md"() {
    assert.equal(await sql("select count(*) from orders"), "0");
    assert.match(await shell("docker service ps -q shop_migrate"), /^\w+$/, "the job's first attempt succeeds");
    const migrated = await shell("docker inspect -f '{{.State.FinishedAt}}' $(docker ps -aqf name=shop_migrate)");
    const started = await shell("docker inspect -f '{{.State.StartedAt}}' shop_web.1");
    assert.ok(Date.parse(migrated) < Date.parse(started), `migrated at ${migrated}, started at ${started}`);
  },

  async "stateful.md"() {
    await sql("create table notes as select 'saved' as text");
    assert.match(await shell("skein service ls"), /shop_db\.1 +running +shop_data +manager +by default/);
    await shell("docker service update --force --detach shop_db", "skein wait shop");
    assert.equal(await sql("select text from notes"), "saved");
  },

  async "policy.md"() {
    const page = readPage("policy.md");
    const [header = [], ...rows] = (page.match(/^\| (?:Caller|proxy|api|cache) \|.*/gm) ?? []).map((row) =>
      row
        .split("|")
        .slice(1, 5)
        .map((cell) => cell.trim()),
    );
    assert.equal(rows.length, 3);
    for (const [caller, ...verdicts] of rows) {
      for (const [column, verdict] of verdicts.entries()) {
        if (verdict === "") continue;
        const target = header[column + 1]?.replace(":", " ");
        const { code, output } = await tryLine(lab, `docker exec shop_${caller}.1 nc -w 10 ${target}`);
        if (verdict === "yes") assert.equal(code, 0, `${caller} to ${target}: ${output}`);
        else assert.match(output, /refused/, `${caller} to ${target}`);
      }
    }
    const examples = [...page.matchAll(/^\$ (skein policy check .*)\n(.*)/gm)];
    assert.ok(examples.length > 0);
    for (const [, command = "", expected] of examples) assert.equal(await shell(command), expected);
    await lab.serves(8080);
  },
};

/** All files use the same names for their stack and volume, and each must work on an empty volume. */
async function removeStack(): Promise<void> {
  await shell("docker stack rm shop");
  await eventually(
    "the stack is gone",
    async () => (await shell("docker ps -aq; docker network ls -qf name=shop_")) === "",
  );
  // Pins outlast their stack, and would make the next database wait for the removed volume.
  await shell("docker swarm leave --force", "docker volume rm --force shop_data");
}

for (const { page, heading } of guideStacks) {
  test(`the stack file of ${page} works`, async (t) => {
    await lab.swarm();
    t.after(removeStack);
    const [stack = assert.fail("the page has no stack file")] = stackBlocks(readPage(page));
    writeFileSync(join(scratch, "stack.yml"), stack.content);
    const [commands = []] = manualBlocks(page, heading);
    await shell(commands.join(" && "));
    await checks[page]();
  });
}
