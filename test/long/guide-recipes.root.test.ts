/** Runs the commands of docs/recipes.md on the site of docs/install.md, with an HTTPS bucket. The tests build on each other. */
import assert from "node:assert/strict";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { LabProject } from "../support/compose-project.ts";
import { whyNoConda } from "../support/conda.ts";
import { S3_PROGRAMS, serveBucket } from "../support/dump-images.ts";
import { readPage } from "../support/guide.ts";
import { serveNames, startPebble } from "../support/https/authority.ts";
import { skeinOk, Visitor } from "../support/https/client.ts";
import { httpsArchive } from "../support/https/images.ts";
import { TestLab } from "../support/lab.ts";
import { blocksUnder, blockUnder, commandsIn, DOMAIN, secondRelease, shopProject } from "../support/rented/shop.ts";
import { POSTGRES_18, standInArchive } from "../support/stand-ins.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const skip = whyNoConda(S3_PROGRAMS) || whyNoConda(POSTGRES_18);
const STAGING = "staging.example.com";
const page = readPage("recipes.md");
const held = new AsyncDisposableStack();
let project: LabProject;
let visitor: Visitor;
let dotEnv: string;
let bucket: Awaited<ReturnType<typeof serveBucket>>;

const visit = async (domain: string, path: string) => (await visitor.fetch("manager", domain, { path })).body.trim();
const notes = (domain: string) => visit(domain, "/cgi-bin/notes");
const addNote = async (domain: string, note: number) =>
  assert.equal(await visit(domain, `/cgi-bin/note?${note}`), "INSERT 0 1");
const hasNotes = (domain: string, ...expected: number[]) =>
  eventually(
    `${domain} has the notes ${expected}`,
    despiteErrors(async () => {
      assert.equal(await notes(domain), expected.join("\n"));
      return true;
    }),
  );
const sql = (query: string) => project.shell(`docker exec shop_db.1 psql -U postgres shop -Atc '${query}'`);

async function follow(heading: string, block = 0, adapt = (command: string) => command): Promise<void> {
  for (const command of commandsIn(blocksUnder(heading, "sh", page)[block] ?? ""))
    await project.shell(adapt(command).replace("skein deploy", "$& --yes"));
}

before(async () => {
  if (skip) return;
  const scratch = held.adopt(mkdtempSync(join(tmpdir(), "skein-recipes-")), removeTree);
  const archives = [await standInArchive("busybox"), await standInArchive("postgres18"), await httpsArchive("proxy")];
  const lab = held.use(await TestLab.up("recipes", "10.49.5.0/24", { hosts: 1, images: [] }));
  bucket = held.use(await serveBucket(scratch, lab.lab.spec.gateway));
  await lab.swarm();
  for (const archive of [...archives, ...bucket.archives]) await lab.ok("manager", "load", "--input", archive);
  held.use(await serveNames(lab, new Map([DOMAIN, STAGING].map((name) => [name, [lab.host("manager").address]]))));
  const pebble = held.use(await startPebble(lab, 14_000));
  await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
  visitor = new Visitor(lab, pebble.root);
  dotEnv = shopProject()[".env"].replace("https://s3.example.com/BUCKET", bucket.url);
  project = await LabProject.create(lab, "shop", { ...shopProject(), ".env": dotEnv });
  held.use(project);
  await project.deploy("--yes");
  await visitor.serial(["manager"], DOMAIN);
});

after(() => held.disposeAsync());

test("a site without uploads so far is backed up and restored, and can then store one", { skip }, async () => {
  for (const job of ["backup", "restore-uploads"]) await project.shell(`skein job run shop_${job}`);
  await hasNotes(DOMAIN);
  await addNote(DOMAIN, 1);
  await project.shell("skein job run shop_backup");
});

test("the project builds two images, and the database has 256 MB of shared memory", { skip }, async () => {
  const images = await project.shell("docker stack services --format '{{.Image}}' shop");
  assert.equal(new Set(images.match(/.*:skein-.*/g)).size, 2);
  assert.match(await project.shell("docker exec shop_db.1 cat /proc/mounts"), /\/dev\/shm tmpfs .*size=262144k/);
});

test("a dump's ID does not empty the uploads", { skip }, async () => {
  const [, id] = /^(\w{8}) .*\/all\.sql/m.exec(await project.shell("skein job run shop_repository")) ?? assert.fail();
  await project.shell(
    `docker service update --detach --no-resolve-image --env-add SNAPSHOT=${id} shop_restore-uploads`,
  );
  assert.notEqual((await project.tryShell("skein job run shop_restore-uploads")).code, 0);
  await project.shell("docker service update --detach --no-resolve-image --env-rm SNAPSHOT shop_restore-uploads");
  await hasNotes(DOMAIN, 1);
});

test("staging runs newer code on its own data", { skip }, async () => {
  const tasks = () => project.shell("docker stack ps -q shop");
  const before = await tasks();
  const variables = blockUnder("Staging", "ini", page).replace(/https:.*BUCKET/, await bucket.serveStaging());
  project.write({ "staging.env": variables.replace(/^COMPOSE_PROJECT_NAME.*/, ""), ...secondRelease });
  const forgotten = await project.tryShell("skein deploy --yes --env-file staging.env");
  assert.match(forgotten.stderr, /the last release of shop read \.env/);
  project.write({ "staging.env": variables });
  await follow("Staging");
  await visitor.serial(["manager"], STAGING);
  await addNote(STAGING, 2);
  assert.deepEqual([await notes(DOMAIN), await notes(STAGING), await tasks()], ["1", "2", before]);
  await project.shell("skein job run staging_backup");
});

test("staging gets production's backup, and production never gets staging's", { skip }, async () => {
  const heading = "Production's backup";
  project.write({
    "production-backup.env": blockUnder(heading, "ini", page).replace(/https:.*BUCKET/, await bucket.serveReadOnly()),
    "production-backup.yml": blockUnder(heading, "yaml", page),
  });
  await follow(heading);
  await hasNotes(STAGING, 1);
  await addNote(STAGING, 3);
  assert.doesNotMatch(await project.shell("docker service inspect --pretty staging_restore"), /source_|RESTORE_FROM=/);
  for (const job of ["staging_backup", "shop_restore", "shop_restore-uploads"])
    await project.shell(`skein job run ${job}`);
  await hasNotes(DOMAIN, 1);
  assert.equal((await project.shell("docker exec shop_app.1 ls /app/uploads")).trim(), "1");
  assert.match(await project.shell("skein job run shop_repository"), /^4 snapshots/m);
  await project.shell("docker stack rm staging");
});

test("the password changes for the site and its backup", { skip }, async () => {
  project.write({ ".env": dotEnv.replace("LETTERS-AND-DIGITS", "NEW") });
  // Without a terminal, psql reads the password from its input.
  await follow("Changing", 0, (command) =>
    command.replace("docker exec -it", "printf 'NEW\\nNEW\\n' | docker exec -i"),
  );
  await hasNotes(DOMAIN, 1);
  await addNote(DOMAIN, 4);
  await project.shell("skein job run shop_backup");
  const old = await project.tryShell(
    "docker exec shop_app.1 psql postgres://postgres:LETTERS-AND-DIGITS@db/shop -c ''",
  );
  assert.match(old.stderr, /password authentication failed/);
});

test("a major upgrade keeps the rows and their backups, and can be undone", { skip }, async () => {
  const earlier = await sql("show server_version");
  await addNote(DOMAIN, 5);
  await follow("A major upgrade");
  assert.match(await sql("show server_version"), /^18\./);
  await hasNotes(DOMAIN, 1, 4, 5);
  await addNote(DOMAIN, 6);
  await project.shell(
    "skein job run shop_backup && docker service update --force --detach shop_db && skein wait shop_db",
  );
  await hasNotes(DOMAIN, 1, 4, 5, 6);

  await project.shell("mv compose.yaml.old compose.yaml && mv pg-dump.yml.old pg-dump.yml");
  const copies: { id: string; volume: string; movedAt: string }[] = JSON.parse(
    await project.shell("skein old-copy ls --json"),
  ).copies;
  const last = copies
    .filter(({ volume }) => volume === "shop_data")
    .toSorted((a, b) => a.movedAt.localeCompare(b.movedAt))
    .at(-1);
  await follow("A major upgrade", 1, (command) => command.replace(/\bID$/, last?.id ?? ""));
  assert.equal(await sql("show server_version"), earlier);
  await hasNotes(DOMAIN, 1, 4, 5);
});
