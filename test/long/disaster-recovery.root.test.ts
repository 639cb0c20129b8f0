/** The commands of docs/backups.md with PostgreSQL and restic. Only the repository and two files outlast the first lab. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { TestLab } from "../support/lab.ts";
import { manualBlocks, runLines, tryLine } from "../support/printed-commands.ts";
import { standInArchive } from "../support/stand-ins.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const archives = [await standInArchive("postgres"), await standInArchive("restic")];
const scratch = mkdtempSync(join(tmpdir(), "skein-disaster-"));
const repository = join(scratch, "repository");
let lab: TestLab;

/** The lab has no registry, and no tick may start a job. */
const adapted = (text: string): string =>
  text
    .replaceAll("/mnt/backup", repository)
    .replace("stack deploy", "stack deploy --resolve-image never")
    .replace("service update", "service update --no-resolve-image")
    .replace(/"0 \d \* \* \*"/g, "manual");

const shell = (...lines: string[]) => runLines(lab, lines.map(adapted), scratch);
const sql = (query: string) =>
  eventually(
    query,
    despiteErrors(() => shell(`docker exec shop_db.1 psql -h localhost -U postgres -Atc "${query}"`)),
  );
const snapshots = () => readdirSync(join(repository, "snapshots"));

async function replaceHosts(): Promise<void> {
  await lab?.[Symbol.asyncDispose]();
  lab = await TestLab.up("disaster", "10.197.11.0/24", { hosts: 1, images: [] });
  await lab.swarm();
  await shell(...archives.map((archive) => `docker load -q -i ${archive}`));
}

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("a new database is backed up", async () => {
  mkdirSync(repository);
  writeFileSync(join(scratch, "restic-password.txt"), "secret\n");
  const example = readFileSync(new URL("../../docs/examples/restic.yml", import.meta.url), "utf8");
  writeFileSync(join(scratch, "restic.yml"), adapted(example));
  await replaceHosts();
  const [setUp = []] = manualBlocks("backups.md", "Copying a volume");
  await shell(...setUp.filter((line) => !line.startsWith("skein")));
  await sql("create table notes as select 'saved' as text");
  await shell(...setUp.filter((line) => line.startsWith("skein")));
  assert.equal(snapshots().length, 1);
});

test("new hosts restore it before its first start, and continue its snapshots", async () => {
  await replaceHosts();
  const [, recover = [], setPassword = []] = manualBlocks("backups.md", "Copying a volume");
  await shell(...recover);
  assert.equal(await sql("select text from notes"), "saved");
  assert.match(await shell("docker service ps -q shop_db"), /^\w+$/);
  const logIn = "docker exec shop_db.1 sh -c 'PGPASSWORD=$(cat /run/secrets/db_password) psql -h db -U postgres -l'";
  assert.match((await tryLine(lab, logIn)).output, /password authentication failed/);
  await shell(...setPassword, logIn);
  await shell("skein job run shop_backup", "skein job run shop_restore");
});

test("the backup of a database that started empty is not restored unasked, and expires nothing", async () => {
  const [real = ""] = snapshots();
  await replaceHosts();
  const [setUp = []] = manualBlocks("backups.md", "Copying a volume");
  await shell(...setUp.filter((line) => /secret create|stack deploy/.test(line)));
  await sql("select 1");
  await shell("skein job run shop_backup", "skein job run shop_retention");
  assert.equal(snapshots().length, 3);
  const { code, output } = await tryLine(lab, "skein job run shop_restore");
  assert.match(output, new RegExp(`${real.slice(0, 8)} .* created-[^]*Set SNAPSHOT`));
  assert.equal(code, 1);
  const [, byId = []] = manualBlocks("backups.md", "Restoring");
  await shell(...byId.slice(1).map((line) => line.replace("=ID", `=${real}`)));
  assert.equal(await sql("select text from notes"), "saved");
});

test("a backup whose repository cannot be opened says why, and the database starts again", async () => {
  await shell(`rm ${repository}/config`);
  const { code, output } = await tryLine(lab, "skein job run shop_backup");
  assert.match(output, /Failed to open the repository: .*unable to open config file/);
  assert.equal(code, 1);
  assert.equal(await sql("select text from notes"), "saved");
});
