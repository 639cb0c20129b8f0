/** The first example of docs/backups.md with PostgreSQL, restic and an S3 server. Only the bucket and three files outlast a lab. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { whyNoConda } from "../support/conda.ts";
import { S3_PROGRAMS, serveBucket } from "../support/dump-images.ts";
import { TestLab } from "../support/lab.ts";
import { manualBlocks, runLines, tryLine } from "../support/printed-commands.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const skip = whyNoConda(S3_PROGRAMS);
const scratch = mkdtempSync(join(tmpdir(), "skein-dumps-"));
const GATEWAY = "10.49.3.1";
let lab: TestLab;
let bucket: Awaited<ReturnType<typeof serveBucket>>;

const adapted = (text: string): string =>
  text
    .replace("stack deploy", "stack deploy --resolve-image never")
    .replace("service update", "service update --no-resolve-image")
    .replace("image: adminer", "image: postgres:17\n    init: true\n    stop_signal: SIGTERM\n    command: sleep 9999")
    .replace('"0 * * * *"', "manual")
    .replace("$$(date -u +%H)", "03");

/** The manual's `export` applies to its later lines, but each line gets a shell of its own. */
const inShell = (line: string) => `export REPOSITORY=s3:${bucket.url}; ${adapted(line)}`;
const shell = (...lines: string[]) => runLines(lab, lines.map(inShell), scratch);
const sql = (query: string) =>
  eventually(
    query,
    despiteErrors(() => shell(`docker exec shop_db.1 psql -h localhost -U postgres shop -Atc "${query}"`)),
  );
const snapshots = () => readdirSync(join(scratch, "s3/bucket/snapshots"));
const dbTasks = () => shell("docker service ps -q shop_db");
const [prepare = [], start = []] = manualBlocks("backups.md", "Dumping a running database");

async function fails(job: string, pattern: RegExp): Promise<void> {
  const { code, output } = await tryLine(lab, `skein job run shop_${job}`);
  assert.match(output, pattern);
  assert.notEqual(code, 0);
}

async function replaceHosts(): Promise<void> {
  await bucket?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
  lab = await TestLab.up("dumps", "10.49.3.0/24", { hosts: 1, images: [] });
  bucket = await serveBucket(scratch, GATEWAY);
  await lab.swarm();
  await shell(...bucket.archives.map((archive) => `docker load -q -i ${archive}`), ...prepare);
}

after(async () => {
  await bucket?.[Symbol.asyncDispose]();
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("a running database is backed up, but not an empty one or a failed dump", { skip }, async () => {
  writeFileSync(join(scratch, "restic-password.txt"), "secret\n");
  writeFileSync(
    join(scratch, "s3-credentials.txt"),
    "[default]\naws_access_key_id = KEY-ID\naws_secret_access_key = SECRET-KEY\n",
  );
  const example = readFileSync(new URL("../../docs/examples/pg-dump.yml", import.meta.url), "utf8");
  writeFileSync(join(scratch, "pg-dump.yml"), adapted(example));
  await replaceHosts();
  await shell(...start.filter((line) => !line.includes("shop_backup")));
  await sql("select 1");
  await fails("backup", /has no tables, so nothing was saved/);

  // The second row looks like the line that the restore leaves out.
  await sql("create table notes as values ('saved'), ('CREATE ROLE postgres;')");
  await sql("create role clerk login password 'pw'; alter table notes owner to clerk");
  const before = await dbTasks();
  await shell(...start.filter((line) => line.includes("shop_backup")));
  assert.deepEqual([snapshots().length, await dbTasks()], [1, before]);

  // pg_dumpall fails only when it reaches this database, after it has written the others.
  await sql("create database zz");
  await sql("alter database zz set session_preload_libraries = missing");
  await fails("backup", /pg_dump failed on database "zz"/);
  assert.equal(snapshots().length, 1);
  await sql("drop database zz");
});

test("a job that cannot open its repository gives up with the reason", { skip }, async () => {
  const silent = createServer((socket) => socket.on("error", () => {}).resume()).listen(9002, GATEWAY);
  await once(silent, "listening");
  await using _silent = silent;
  const cases = [
    ["backup", "SSL_CERT_FILE=/missing --env-add SSL_CERT_DIR=/missing", /certificate signed by unknown authority/],
    ["restore", `RESTIC_REPOSITORY=s3:https://${GATEWAY}:9003/bucket`, /connection refused/],
    ["repository", `RESTIC_REPOSITORY=s3:https://${GATEWAY}:9002/bucket`, /TLS handshake timeout/],
  ] as const;
  for (const [job, variable] of cases) await shell(`docker service update --detach --env-add ${variable} shop_${job}`);
  await Promise.all(
    cases.map(([job, , reason]) => fails(job, new RegExp(`Failed to open the repository: .*${reason.source}`))),
  );
  await shell(...start.filter((line) => line.includes("stack deploy")));
  await shell("docker service update --detach --env-add RESTIC_PASSWORD_FILE=/run/secrets/db_password shop_backup");
  await fails("backup", /Failed to open the repository: .*wrong password/);
  await shell(...start.filter((line) => line.includes("stack deploy")));
});

test("a failed restore changes nothing, and a successful one keeps the previous database", { skip }, async () => {
  const [good = ""] = snapshots();
  // The dump has this check, but not the setting that lets the row pass it.
  await sql(
    "set my.flag = 'on'; create table bad (n int check (current_setting('my.flag') = 'on')); insert into bad values (1)",
  );
  await shell("skein job run shop_backup");
  await sql("create role later");
  const before = await dbTasks();
  await fails("restore", /unrecognized configuration parameter "my.flag"/);
  assert.deepEqual(
    [await dbTasks(), await sql("select count(*) from pg_roles where rolname = 'later'")],
    [before, "1"],
  );

  const [, byId = []] = manualBlocks("backups.md", "Restoring");
  await shell(...byId.map((line) => line.replace("=ID", `=${good}`)));
  assert.equal(await sql("select count(*) from pg_tables where tablename = 'bad'"), "0");
  await shell("skein job run shop_backup");
  const [, copy = ""] = /^(\S+) .*shop_data/m.exec(await shell("skein old-copy ls")) ?? assert.fail("no old copy");
  await shell(`skein old-copy restore ${copy}`);
  assert.equal(await sql("select count(*) from bad"), "1");
});

test("new hosts restore it with its roles before the application starts, and continue its snapshots", {
  skip,
}, async () => {
  await replaceHosts();
  const [recover = []] = manualBlocks("backups.md", "After losing every host");
  await shell(...recover.slice(0, -1));
  assert.equal(await shell("docker service ps -q shop_app shop_db"), "");
  await shell(...recover.slice(-1));
  assert.equal(await sql("select string_agg(column1, ' ') from notes"), "saved CREATE ROLE postgres;");
  assert.equal(await sql("select tableowner from pg_tables where tablename = 'notes'"), "clerk");
  assert.equal(await shell("docker exec -e PGPASSWORD=pw shop_db.1 psql -h db -U clerk shop -Atc 'select 1'"), "1");
  await shell("skein job run shop_backup", "skein job run shop_restore");
});

test("a database that started empty expires no real snapshot, and is not restored unasked", { skip }, async () => {
  const real = snapshots();
  await replaceHosts();
  await shell(...start.filter((line) => line.includes("stack deploy")));
  await sql("create table migrations (n int)");
  // Years of retention are too long to wait for, so keep only as many snapshots as there are real ones.
  const example = readFileSync(join(scratch, "pg-dump.yml"), "utf8");
  writeFileSync(join(scratch, "pg-dump.yml"), example.replace(/--keep-within.*/, `--keep-last ${real.length}`));
  await shell(...start.filter((line) => /stack deploy|shop_backup/.test(line)));
  assert.equal(snapshots().filter((id) => real.includes(id)).length, real.length);
  await fails("restore", /different tags.*Set SNAPSHOT/);
});
