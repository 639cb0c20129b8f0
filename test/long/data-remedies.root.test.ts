/** The commands that Skein prints about data, taken from its messages and run as they are. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { cable } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { manualBlocks, printedCommands, runLines, tryLine } from "../support/printed-commands.ts";
import { despiteErrors, eventually } from "../support/wait.ts";
import { doctorKinds } from "../../src/diagnostics/health/kinds.ts";
import { posingAs } from "../support/database-images.ts";

/** The usual temporary directory may be a tmpfs, which the check before a start exempts. */
const scratch = mkdtempSync("/var/tmp/skein-remedies-");
const CREATE = "docker service create -d --no-resolve-image --init --restart-delay 1s --name";
const PINNED = "--label skein.placement.stay=true";
const ON_WORKER = "--constraint node.role==worker";
let lab: TestLab;

const shell = (...lines: string[]) => runLines(lab, lines);
const prints = (line: string, expected: RegExp) =>
  eventually(`${line} prints ${expected}`, async () => {
    const { output } = await tryLine(lab, line);
    assert.match(output, expected);
    return output;
  });
const errorsOf = (service: string) =>
  `docker service ps --no-trunc -f desired-state=running --format {{.Error}} ${service}`;
const inTask = (service: string, script: string) =>
  eventually(
    script,
    despiteErrors(() => shell(`docker exec ${service}.1 sh -c '${script}'`)),
  );

/** Runs the commands with which `line` is refused. */
async function followRefusal(line: string, ...reasons: RegExp[]): Promise<void> {
  const { code, output } = await tryLine(lab, line);
  assert.notEqual(code, 0, output);
  for (const reason of reasons) assert.match(output, reason);
  await shell(...printedCommands(output));
}

function createJob(name: string, access: string, volume: string, script: string): Promise<string> {
  const manual = "--mode replicated-job --replicas 0 --restart-condition none --label skein.schedule=manual";
  const mount = `--label skein.volume.access=${access} --mount src=${volume},dst=/data`;
  return shell(`${CREATE} ${name} ${manual} ${mount} alpine sh -c '${script}'`);
}

before(async () => {
  lab = await TestLab.up("remedies", "10.197.12.0/24", { hosts: 2 });
  await lab.swarm();
  await shell("docker create --name template alpine true", "docker commit --change 'VOLUME /data' template layout");
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("a converted bind mount has what the task wrote while it stopped, and the old mount gets a warning", async () => {
  mkdirSync(join(scratch, "files"));
  const mount = `type=bind,src=${scratch}/files,dst=/data`;
  const program = 'trap "[ -e /data/rows ] || { sleep 12; echo flushed >/data/rows; }; exit" TERM; sleep 9999 & wait';
  await shell(
    `${CREATE} files ${PINNED} ${ON_WORKER} --stop-grace-period 1m --mount ${mount} alpine sh -c '${program}'`,
  );
  await prints("docker service ps files", /Running +Running/);
  await followRefusal("skein service move files manager", /only volumes can be moved/, /--constraint-rm node.role/);
  assert.equal(await inTask("files", "cat /data/rows"), "flushed");
  await shell("skein service move files manager");
  const warnings = await shell(`docker service update -d --no-resolve-image --mount-add ${mount} files`);
  assert.match(warnings, /stays behind in volume files_files on manager/);
  assert.match(warnings, /returns to bind mount \S+ on worker-1/);
});

test("the commands of a move's refusals clear its way", async () => {
  const rest = "--mount src=rows,dst=/data alpine sleep 9999";
  await shell(
    "docker node update --label-add disk=ssd worker-1",
    "docker node update --availability pause manager",
    `${CREATE} db --label skein.placement.stay=false --constraint node.labels.disk==ssd ${rest}`,
    `${CREATE} reader --label skein.placement.stay=false ${rest}9`,
    `${CREATE} agent --mode global ${ON_WORKER} ${rest}`,
    "docker create -v rows:/data alpine true # on worker-1",
  );
  for (const name of ["db", "reader", "agent"]) await prints(`docker service ps ${name}`, /Running +Running/);
  await inTask("db", "echo kept | tee /data/rows");
  const move = "skein service move db manager";
  await followRefusal(move, /is not pinned/);
  await followRefusal(move, /pin reader/, /global service/, /docker rm/, /availability active/, /--label-add/);
  await prints("docker service ps agent", /Shutdown +Shutdown/);
  await shell(move);
  assert.equal(await inTask("db", "cat /data/rows"), "kept");
  const look = "docker run --rm -v rows:/data alpine true # on worker-1";
  const { output } = await tryLine(lab, look);
  await shell(...printedCommands(output).map((line) => `${line} # on worker-1`), look);
  await shell("docker service rm reader agent");
});

test("a restore names the command that ends the backup for which it waits", async () => {
  await createJob("dump", "live", "rows", "sleep 9999");
  await createJob("restore", "replace", "rows", "echo restored >/data/rows");
  await shell("skein job run -d dump");
  await prints("docker service ps dump", /Running/);
  await shell("skein job run -d restore");
  await shell(...printedCommands(await prints("skein job ls", /waiting for job dump/)));
  await prints("docker exec db.1 cat /data/rows", /^restored$/);
});

test("a VOLUME above an empty pinned volume refuses a backup until the manual's commands rescue its files", async () => {
  await shell(`${CREATE} shop_db ${PINNED} ${ON_WORKER} --mount src=shop_data,dst=/data/data layout sleep 9999`);
  await inTask("shop_db", "echo kept | tee /data/rows");
  await createJob("backup", "stopped", "shop_data", "cat /data/rows");
  assert.match((await tryLine(lab, "skein job run backup")).output, /written to \/data, .*nested=discard/);
  const [anonymous = ""] =
    /(?<=anonymous volume )\w{64}/.exec((await tryLine(lab, "skein doctor --json")).output) ?? [];
  const [rescue = []] = manualBlocks("backups.md", "Nested volumes");
  await shell(...rescue.map((line) => line.replace("ANONYMOUS", anonymous).replace("the task's node", "worker-1")));
  const mounts = "--mount-rm /data/data --mount-add src=shop_data,dst=/data";
  await shell(`docker service update --no-resolve-image ${mounts} --replicas 1 shop_db`);
  assert.match(await shell("skein job run backup"), /^kept$/m);
});

test("a VOLUME above a pinned volume with files is reported once it is written to, and backups continue", async () => {
  await shell(`${CREATE} blog ${PINNED} ${ON_WORKER} --mount src=content,dst=/data/content layout sleep 9999`);
  await inTask("blog", "echo kept | tee /data/content/upload");
  assert.doesNotMatch((await tryLine(lab, "skein doctor --json")).output, /volume-anonymous/);
  await inTask("blog", "echo program | tee /data/index.php");
  assert.match((await tryLine(lab, "skein doctor --json")).output, /volume-anonymous/);
  assert.match(await shell("skein service ls blog"), /\/data \(anonymous\) .* not pinned: lost at a restart/);
  await createJob("archive", "stopped", "content", "cat /data/upload");
  assert.match(await shell("skein job run archive"), /^kept$/m);
});

test("a move is cancelled with the command that a release prints", async () => {
  await shell("docker service update -d --no-resolve-image --constraint-rm node.role==worker blog");
  await createJob("export", "live", "content", "sleep 9999");
  await shell("skein job run -d export");
  await prints("docker service ps export", /Running/);
  await prints("docker service ps blog", /Running +Running/);
  const move = tryLine(lab, "skein service move blog manager");
  await shell(...printedCommands(await prints("skein service release blog", /are being moved/)));
  assert.match((await move).output, /cancelled/);
  await shell("docker service rm export");
});

test("an old copy is restored, and deleted with the doctor's commands", async () => {
  const remedy = Object.values(doctorKinds)
    .map((kind) => JSON.stringify(kind))
    .find((text) => text.includes("old-copy rm"));
  const [list = "", remove = ""] = remedy?.match(/skein old-copy [^`]*/g) ?? [];
  const replacedCopy = async () => /^(\w+) +rows +manager /m.exec(await shell(list))?.[1];
  await shell(`skein old-copy restore ${await replacedCopy()}`);
  await prints("docker exec db.1 cat /data/rows", /^kept$/);
  await shell(remove.replace("ID", (await replacedCopy()) ?? ""));
  assert.equal(await replacedCopy(), undefined);
});

test("a second server behind a link, a docker restart and a task without its files start after their commands", async () => {
  const disk = join(scratch, "disk");
  mkdirSync(disk);
  symlinkSync(disk, join(scratch, "link"));
  const program = `alpine sh -c 'echo row >>/data/rows; ${posingAs()}'`;
  const create = (name: string) =>
    shell(`${CREATE} ${name} ${PINNED} ${ON_WORKER} --mount type=bind,src=${scratch}/${name},dst=/data ${program}`);
  const loseDisk = (suffix: string) => {
    renameSync(disk, `${disk}.${suffix}`);
    mkdirSync(disk);
  };
  await create("disk");
  await inTask("disk", "cat /data/rows");
  await create("link");
  const [remove = ""] = printedCommands(await prints(errorsOf("link"), /waiting for service disk/));
  await prints("skein doctor --json", /service-start-held/);
  await shell(remove);
  await prints("docker exec link.1 cat /data/rows", /^row\nrow$/);

  loseDisk("first");
  await shell("docker service update -d --no-resolve-image --force link");
  await shell(...printedCommands(await prints(errorsOf("link"), /waiting for its files/)));
  await prints("docker exec link.1 cat /data/rows", /^row$/);

  const restart = "docker restart $(docker ps -qf name=link.1) # on worker-1";
  await shell(restart);
  loseDisk("second");
  await followRefusal(restart, /which is empty/);
  await prints(restart, /^\w+$/);
});

test("a task waits for a standalone server, also after an update, and for no other program", async () => {
  for (const [name, program] of Object.entries({ replaced: posingAs(), shared: "sleep 9999" })) {
    const rest = `--mount src=${name},dst=/data alpine sh -c '${program}'`;
    await shell(
      `docker run -d --init --name old-${name} ${rest} # on worker-1`,
      `${CREATE} ${name} ${ON_WORKER} ${rest}`,
    );
  }
  await prints("docker service ps shared", /Running +Running/);
  const [remove] = printedCommands(await prints(errorsOf("replaced"), /waiting for container old-replaced/));
  await shell("docker service update -d --no-resolve-image --force replaced");
  await prints("docker service ps --no-trunc replaced", /Running +Preparing.*waiting for container.*\n.*Shutdown/);
  await shell(`${remove} # on worker-1`);
  await prints("docker service ps replaced", /Running +Running/);
  await shell("docker service rm replaced shared", "docker rm -f old-shared # on worker-1");
});

test("a restore whose node is lost succeeds after the command that it prints", async () => {
  await createJob("import", "replace", "content", "echo restored >/data/upload");
  cable(lab, "worker-1", false);
  await prints("docker node ls", /Down/);
  await followRefusal("skein job run import", /release --hold/);
  await shell("skein job run import");
  await prints("docker exec blog.1 cat /data/content/upload", /^restored$/);
});

test("the commands of a warning lead to the copy on a node that missed the search", async () => {
  cable(lab, "worker-1", false);
  await shell(
    "docker run --rm -v orders:/data alpine sh -c 'echo kept >/data/rows' # on worker-1",
    `${CREATE} orders ${PINNED} --mount src=orders,dst=/data alpine sleep 9999`,
  );
  await inTask("orders", "echo new | tee /data/rows");
  cable(lab, "worker-1", true);
  const [stop = "", ...rest] = printedCommands(await prints(errorsOf("orders"), /answered too late/));
  await prints("skein doctor --json", /answered too late/);
  await shell(stop);
  await prints("docker service ps -q orders", /^$/);
  await shell(...rest);
  await prints("docker exec orders.1 cat /data/rows", /^kept$/);
});

test("the printed repin chooses between two copies", async () => {
  const fill = (host: string) => `docker run --rm -v mail:/data alpine sh -c 'echo ${host} >/data/rows' # on ${host}`;
  await shell(
    fill("manager"),
    fill("worker-1"),
    `${CREATE} mail ${PINNED} --mount src=mail,dst=/data alpine sleep 9999`,
  );
  const commands = printedCommands(await prints(errorsOf("mail"), /waiting for a choice/));
  await shell(...commands.map((line) => line.replace("NODE", "worker-1")));
  await prints("docker exec mail.1 cat /data/rows", /^worker-1$/);
});

test("after a rejoin, the printed node rm returns a volume to its slot, and the printed repin a bind mount", async () => {
  cable(lab, "worker-1", false);
  await shell("docker swarm leave # on worker-1");
  await prints("docker node ls", /Down/);
  cable(lab, "worker-1", true);
  const joinCommands = printedCommands(await shell("docker swarm join-token worker"));
  await shell(...joinCommands.map((line) => `${line} # on worker-1`));
  const newestError = (service: string) => `docker service ps --no-trunc --format {{.Error}} ${service} | head -1`;
  await shell(...printedCommands(await prints(newestError("orders"), /docker node rm/)));
  await prints("docker exec orders.1 cat /data/rows", /^kept$/);
  await shell(...printedCommands(await prints(newestError("link"), /skein service repin/)));
  await prints("docker exec link.1 cat /data/rows", /^row\nrow/);
});
