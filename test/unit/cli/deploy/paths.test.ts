/** Where a project's relative paths lead on its node, and what is copied there. The files are real. */
import assert from "node:assert/strict";
import fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { summarizePath } from "../../../../src/base/storage/path-summary.ts";
import { hostAccess, newTies } from "../../../../src/cli/deploy/access.ts";
import { inspectClientFile } from "../../../../src/cli/deploy/compose.ts";
import { compareContentOrigins } from "../../../../src/cli/deploy/content-origins.ts";
import { treeArchive } from "../../../../src/cli/deploy/path-archive.ts";
import { decodeProjectRecord, projectRecordName } from "../../../../src/cli/deploy/project-record.ts";
import { unknownSwarm } from "../../../../src/cli/deploy/survey.ts";
import { DeployFindings } from "../../../../src/cli/deploy/translate/findings.ts";
import { deployedService } from "../../../../src/cli/deploy/translate/inputs.ts";
import { choosePathSteps, listProjectPaths } from "../../../../src/cli/deploy/translate/path-choices.ts";
import { decodeProject } from "../../../../src/cli/deploy/translate/project.ts";
import { translateProject } from "../../../../src/cli/deploy/translate/translate.ts";
import { receiveHostCopy } from "../../../../src/engine/files/host-copy.ts";

const HERE = "a".repeat(25);
const THERE = "b".repeat(25);
const nodes = [HERE, THERE].map((id) => ({
  id,
  name: id === HERE ? "here" : "there",
  address: "",
  acceptsTasks: true,
}));
const scratch = fs.mkdtempSync(join(tmpdir(), "skein-paths-"));
after(() => fs.rmSync(scratch, { recursive: true }));

/** A name that ends in a slash is a directory. */
function tree(files: Record<string, string> = {}): string {
  const root = fs.mkdtempSync(join(scratch, "tree-"));
  for (const [name, content] of Object.entries(files)) {
    fs.mkdirSync(name.endsWith("/") ? join(root, name) : dirname(join(root, name)), { recursive: true });
    if (!name.endsWith("/")) fs.writeFileSync(join(root, name), content);
  }
  return root;
}

interface Circumstances {
  readonly swarm?: object;
  readonly directory?: string;
  readonly isRemote?: boolean;
  readonly nodeDirectory?: string;
}

/** Each mount is a path as the file has it, perhaps with `:ro`. Its target is its position. */
function translate(mounts: string[], { swarm = {}, directory = "/home/me/shop", ...inputs }: Circumstances = {}) {
  const writtenPaths = new Map<string, string>();
  const volumes = mounts.map((mount, index) => {
    const [key = "", mode] = mount.split(":");
    const source = key.startsWith("/") ? key : key.startsWith("~") ? `/home/me${key.slice(1)}` : join(directory, key);
    writtenPaths.set(source, key);
    return { type: "bind", source, target: `/${index}`, read_only: !!mode, bind: { create_host_path: true } };
  });
  const findings = new DeployFindings();
  const project = decodeProject({ name: "shop", services: { app: { volumes } } }, findings);
  const survey = { ...unknownSwarm, nodeId: HERE, nodes, ...swarm };
  const fixed = { variables: {}, images: new Map(), fileAt: () => undefined };
  return translateProject(
    { ...fixed, project, directory, writtenPaths, isRemote: true, swarm: survey, ...inputs },
    findings,
  );
}

const sources = (...args: Parameters<typeof translate>) =>
  translate(...args).services[0]?.storage.map(({ source }) => source);

function deployed(paths: string[], Name = "shop_app") {
  const Mounts = paths.map((Source, index) => ({ Type: "bind", Source, Target: `/${index}` }));
  const Labels = { "com.docker.stack.namespace": "shop", "skein.compose.node": HERE };
  return { services: [deployedService({ Spec: { Name, Labels, TaskTemplate: { ContainerSpec: { Mounts } } } }, "")] };
}

const recorded = (directory: string, paths: Record<string, string> = {}, nodeId = HERE) => ({
  record: { nodeId, directory, paths: new Map(Object.entries(paths)), pendingRestarts: [] },
});

test("a new project gets a directory of its own, and an absolute path stays as the file has it", () => {
  const mounts = ["./data", "~/media", "/home/me/shop/fixed"];
  assert.deepEqual(sources(mounts), ["/srv/skein/shop/data", "/srv/skein/shop/.home/media", "/home/me/shop/fixed"]);
  assert.deepEqual(sources(mounts, { isRemote: false }), [
    "/home/me/shop/data",
    "/home/me/media",
    "/home/me/shop/fixed",
  ]);
  assert.deepEqual(sources(["./data", "../up"]), ["/srv/skein/shop/shop/data", "/srv/skein/shop/up"]);
  assert.deepEqual(sources([".", "../up"], { nodeDirectory: "/opt/a" }), ["/opt/a", "/opt/up"]);
  assert.match(
    [...translate(["../up"], { swarm: recorded("/srv/skein/shop") }).findings.problems].join(),
    /lead out of/,
  );
});

test("an existing project keeps its paths from any client, and new paths join them", () => {
  const mounts = ["./data", "~/a", "../up", "./new", "~/b"];
  const earlier = ["/opt/shop/data", "/root/a", "/opt/up"];
  const binds = new Map(earlier.map((path, index) => [`/${index}`, path]));
  const container = { name: "c", nodeId: HERE, service: "app", replica: 1, volumes: new Map(), binds };
  const record = recorded("/opt/shop", { "./data": "/opt/shop/data", "~/a": "/root/a", "../up": "/opt/up" });
  for (const swarm of [deployed(earlier), deployed(earlier, "shop_former"), { containers: [container] }, record])
    for (const isRemote of [true, false])
      assert.deepEqual(sources(mounts, { swarm, isRemote }), [...earlier, "/opt/shop/new", "/root/b"]);
  assert.deepEqual(sources(["./data"], { swarm: deployed(["/opt/./data/"]) }), ["/opt/./data/"]);
  const reported = { containers: [{ ...container, nodeId: THERE, directory: "/etc" }] };
  assert.deepEqual(sources(["./data"], { swarm: reported }), ["/srv/skein/shop/data"]);
  assert.deepEqual(translate(["./data"], { swarm: recorded("/opt", {}, THERE) }).services[0]?.constraints, [
    `node.id==${THERE}`,
  ]);
});

test("the stored record of a project keeps its name and its meaning", () => {
  assert.equal(projectRecordName("shop"), "project-directory_shop-2cb57365");
  const record = decodeProjectRecord({ node: THERE, directory: "/opt", "path:~/a": "/root/a", restart: "shop_app" }, 1);
  assert.deepEqual(sources(["./data", "~/a"], { swarm: { record } }), ["/opt/data", "/root/a"]);
  assert.deepEqual([record.nodeId, record.pendingRestarts], [THERE, ["shop_app"]]);
});

test("Compose's containers on another manager choose the node, and those on a worker need a confirmation", () => {
  const container = { name: "c", nodeId: THERE, service: "app", replica: 1, volumes: new Map() };
  const containers = [{ ...container, binds: new Map([["/0", "/opt/shop/data"]]) }];
  const managers = nodes.map((node) => ({ ...node, traits: { role: "manager" } }));
  const { services, findings } = translate(["./data"], { swarm: { containers, nodes: managers } });
  assert.deepEqual(
    [services[0]?.storage[0]?.source, services[0]?.homeNodeId, findings.problems.size],
    ["/opt/shop/data", THERE, 0],
  );
  assert.match(
    [...translate(["./data"], { swarm: { containers } }).findings.problems].join(),
    /was \/opt\/shop\/data on there/,
  );
});

test("an edited mount and --node-directory win over the deployed path", () => {
  assert.deepEqual(sources(["./data"], { swarm: deployed(["/home/me/shop/old/data"]), isRemote: false }), [
    "/home/me/shop/data",
  ]);
  const swarm = { ...deployed(["/opt/old/data"]), ...recorded("/opt", { "./old/data": "/opt/old/data" }) };
  assert.deepEqual(sources(["./data"], { swarm }), ["/opt/data"]);
  assert.deepEqual(sources(["./old/data"], { swarm, nodeDirectory: "/new" }), ["/new/old/data"]);
});

type Files = Record<string, string>;

/** Returns the steps, such as "copy ./data", and then the problems and the notes. `node` is undefined if it is down. */
async function decide(
  mounts: string[],
  local: Files,
  node: Files | undefined,
  flags: Files = {},
  isDeployed = false,
  leftOver: string[] = [],
) {
  const directory = tree(local);
  const nodeDirectory = tree(node);
  const swarm = isDeployed
    ? deployed(mounts.map((mount) => join(nodeDirectory, mount.split(":")[0] ?? "")))
    : { services: [] };
  for (const path of leftOver) swarm.services.push(...deployed([join(nodeDirectory, path)], "shop_tool").services);
  const stack = translate(mounts, { directory, nodeDirectory, swarm });
  stack.findings.notes.clear();
  const choices = new Map(Object.entries(flags).map(([path, flag]) => [join(directory, path), flag as never]));
  const examined = await Promise.all(
    listProjectPaths(stack, choices).map(async (path) => ({
      ...path,
      local: await summarizePath(path.clientPath, true),
      onNodes: new Map([[HERE, node ? await summarizePath(path.nodePath, true) : "it is down"]]),
    })),
  );
  const steps = choosePathSteps(examined, choices, stack).map(({ action, path }) => `${action} ${path.key}`);
  const { problems, notes } = stack.findings;
  return (problems.size > 0 ? [...problems].map((problem) => `REFUSED ${problem}`) : [...steps, ...notes]).join("\n");
}

test("nothing that a node has is replaced without --overwrite, and no data is copied without a flag", async () => {
  const states: Files[] = [{}, { "d/": "" }, { "d/f": "1" }, { "d/f": "2" }, { d: "1" }];
  for (const mount of ["./d", "./d:ro"])
    for (const [localIndex, local] of states.entries())
      for (const [nodeIndex, node] of states.entries())
        for (const flag of ["", "--copy", "--use-node", "--overwrite"])
          for (const isDeployed of [false, true]) {
            const outcome = await decide([mount], local, node, flag ? { d: flag } : {}, isDeployed);
            const state = JSON.stringify({ mount, local, node, flag, isDeployed, outcome });
            const differs = localIndex > 1 && nodeIndex > 1 && localIndex !== nodeIndex;
            assert.equal(/^overwrite /.test(outcome), differs && flag === "--overwrite", state);
            if (nodeIndex > 1) assert.doesNotMatch(outcome, /^(?:copy|create|empty) /, state);
            if (flag === "--use-node" || (mount === "./d" && !flag)) assert.doesNotMatch(outcome, /^copy /, state);
            if (isDeployed && !flag && nodeIndex > 0) assert.doesNotMatch(outcome, /REFUSED/, state);
            if (mount === "./d" && !flag && !isDeployed)
              assert.equal(/REFUSED/.test(outcome), localIndex > 1 && localIndex !== nodeIndex, state);
            if (differs && flag !== "--overwrite") assert.match(outcome, /REFUSED|differs from/, state);
          }
});

test("empty directories need nothing, settings are copied, and differences are named", async () => {
  assert.equal(
    await decide(["./a", "./b", "./c:ro"], { "b/": "", "c/f": "1" }, {}),
    "create ./a\ncreate ./b\ncopy ./c",
  );
  assert.equal(await decide(["./a"], { "a/sub/": "" }, {}), "copy ./a");
  assert.equal(await decide(["./c:ro"], {}, {}), "create ./c");
  const Spec = { Name: "shop_app", TaskTemplate: { ContainerSpec: { Configs: [{ File: { Name: "/0" } }] } } };
  assert.equal(
    translate(["./c:ro"], { swarm: { services: [deployedService({ Spec }, "")] } }).paths[0]?.mayCreate,
    false,
  );
  assert.match(await decide(["./c:ro"], { "c/f": "1" }, undefined), /REFUSED.*it is down/);
  assert.doesNotMatch(await decide(["./c:ro"], { "c/f": "1" }, undefined, {}, true), /REFUSED/);
  assert.match(
    await decide(
      ["./c:ro"],
      { "c/same": "", "c/edited": "1", "c/new": "" },
      { "c/same": "", "c/edited": "2", "c/old": "" },
    ),
    /different: \.\/c\/edited; only on this machine: \.\/c\/new; only on the node: \.\/c\/old/,
  );
  assert.match(await decide(["./d"], {}, {}, {}, true), /^empty .*\n.*has used .* before, but it is missing/);
});

test("nothing that a service can write is offered for --overwrite, whichever mount shows it", async () => {
  const local = { site: "1", "data/app.db": "laptop" };
  const node = { site: "1", "data/app.db": "live", "data/journal": "" };
  for (const mounts of [["./data"], ["./data:ro", "./data"], [".:ro", "./data"], [".", "./data:ro"]]) {
    const outcome = await decide(mounts, local, node, {}, true);
    assert.match(outcome, /keep their data in .*different: \.\/data\/app\.db/);
    assert.doesNotMatch(outcome, /--overwrite|journal/);
  }
  assert.match(
    await decide([".:ro", "./data"], { ...local, site: "2" }, node, {}, true),
    /\(different: \.\/site\)\. To replace .*--overwrite/,
  );
});

test("--overwrite spares the data of a deployed service that the deploy does not include", async () => {
  const node = { "site/index": "1", "site/uploads/photo": "live" };
  const overwrite = (path: string, leftOver: string) =>
    decide(["./site:ro"], { "site/index": "2" }, node, { [path]: "--overwrite" }, true, [leftOver]);
  assert.match(await overwrite("site", "site/uploads"), /^REFUSED.*data of shop_tool/);
  assert.match(await overwrite("site/index", "site"), /^REFUSED.*data of shop_tool/);
  assert.match(await overwrite("site/index", "site/uploads"), /^overwrite/);
});

test("a flag covers nested paths, except that --overwrite must name each", async () => {
  const mounts = [".:ro", "./data"];
  const local = { site: "1", "data/rows": "laptop" };
  const node = { site: "2", "data/rows": "live" };
  assert.match(await decide(mounts, local, {}), /^REFUSED \.: it has content[^\n]*$/);
  assert.equal(await decide(mounts, local, {}, { ".": "--copy" }), "copy .");
  assert.equal(await decide(mounts, { site: "1" }, {}), "copy .\ncreate ./data");
  assert.match(await decide(mounts, local, node, { ".": "--overwrite" }, true), /REFUSED.*the data in \.\/data/);
  assert.match(await decide(mounts, local, node, { site: "--overwrite" }, true), /^overwrite \.\/site\n/);
  for (const flags of [{ ".": "--overwrite" }, { typo: "--copy" }, { "data/rows": "--use-node" }] as Files[])
    assert.match(await decide(["./data"], local, node, flags, true), /REFUSED.*not one of the relative paths/);
});

/** The notes for a project with a mounted settings file, a secret, and perhaps a service that writes their directory. */
async function contentNotes(node: Files, swarm: (nodeDirectory: string) => object, writer = {}) {
  const directory = tree({ "app.conf": "development", "pw.txt": "development" });
  const volumes = [{ type: "bind", source: join(directory, "app.conf"), target: "/app.conf", read_only: true }];
  const services = {
    app: { volumes, secrets: [{ source: "pw" }] },
    renew: { volumes: [{ type: "bind", source: directory, target: "/d", read_only: true, ...writer }] },
  };
  const findings = new DeployFindings();
  const secrets = { pw: { name: "shop_pw", file: join(directory, "pw.txt") } };
  const project = decodeProject({ name: "shop", services, secrets }, findings);
  const survey = { ...unknownSwarm, nodeId: HERE, nodes, ...swarm(tree(node)) };
  const fixed = { variables: {}, images: new Map(), fileAt: inspectClientFile, isRemote: true };
  await compareContentOrigins(translateProject({ ...fixed, project, directory, swarm: survey }, findings), (_, paths) =>
    Promise.all(paths.map(({ path }) => summarizePath(path, true))),
  );
  return [...findings.notes].join("\n");
}

test("a file that becomes a config or a secret is compared with the node's, until it is deployed", async () => {
  const production = { "app.conf": "production", "pw.txt": "production" };
  const underCompose = (directory: string) => {
    const binds = new Map([
      ["/app.conf", join(directory, "app.conf")],
      ["/run/secrets/pw", join(directory, "pw.txt")],
    ]);
    return { containers: [{ name: "c", nodeId: HERE, service: "app", replica: 1, volumes: new Map(), binds }] };
  };
  for (const swarm of [underCompose, recorded]) {
    const notes = await contentNotes(production, swarm);
    assert.match(notes, /app\.conf: warning: .* differs from .*app\.conf on here.*as a config/);
    assert.match(notes, /pw\.txt: warning: .* differs from .*pw\.txt on here.*as a secret/);
    assert.doesNotMatch(await contentNotes({ "pw.txt": "development" }, swarm), /differs/);
  }
  const ContainerSpec = { Configs: [{ File: { Name: "/app.conf" } }], Secrets: [{ File: { Name: "pw" } }] };
  const Spec = { Name: "shop_app", Labels: { "skein.compose.node": HERE }, TaskTemplate: { ContainerSpec } };
  const services = [deployedService({ Spec }, "")];
  assert.doesNotMatch(await contentNotes(production, (path) => ({ ...underCompose(path), services })), /differs/);
});

test("a secret whose file a service can write gets a warning that it is a copy", async () => {
  const warning = /secrets\.pw: warning: this is a copy .*app will not see what renew writes.* with :ro/;
  assert.match(await contentNotes({}, recorded, { read_only: false }), warning);
  assert.doesNotMatch(await contentNotes({}, recorded), warning);
});

const send = (from: string, root: string, below = "", replace = false) =>
  receiveHostCopy({ root, below, replace }, treeArchive(from));
const read = (...path: string[]) => fs.readFileSync(join(...path), "utf8");

test("a copy keeps modes and links, and replaces nothing unless it is asked to", async () => {
  const from = tree({ "sub/file": "new", [`${"n".repeat(200)}/é`]: "", "void/": "" });
  fs.chmodSync(join(from, "sub/file"), 0o750);
  fs.symlinkSync("/nowhere", join(from, "link"));
  fs.linkSync(join(from, "sub/file"), join(from, "twin"));
  const node = tree({ "empty/": "", "full/old": "old", file: "old" });
  for (const name of ["empty", "deep/missing"]) {
    await send(from, join(node, name));
    assert.deepEqual((await summarizePath(join(node, name), true)).files, (await summarizePath(from, true)).files);
    assert.partialDeepStrictEqual(fs.statSync(join(node, name, "twin")), { mode: 0o100750, nlink: 2 });
  }
  for (const source of [from, join(from, "twin")])
    for (const name of ["full", "file"]) await assert.rejects(send(source, join(node, name)), /has content/);
  assert.equal(read(await send(from, join(node, "full"), "", true), "old"), "old");
  fs.chmodSync(join(node, "file"), 0o600);
  assert.equal(read(await send(join(from, "twin"), join(node, "file"), "", true)), "old");
  assert.deepEqual([read(node, "file"), fs.statSync(join(node, "file")).mode], ["new", 0o100700]);
  assert.deepEqual(fs.readdirSync(node).sort(), [".skein-replaced", "deep", "empty", "file", "full"]);
});

test("a copy that is cut off at any block, or whose source changes, leaves the node as it was", async () => {
  const from = tree({ a: "a".repeat(700), b: "b" });
  const node = tree({ "data/rows": "live" });
  const copy = { root: join(node, "data"), below: "", replace: true };
  const archive = await buffer(treeArchive(from));
  for (let length = 0; length < archive.length - 1024; length += 256)
    await assert.rejects(receiveHostCopy(copy, Readable.from([archive.subarray(0, length)])));
  const changing = async function* () {
    for await (const chunk of treeArchive(from)) {
      fs.appendFileSync(join(from, "b"), "b");
      yield chunk;
    }
  };
  await assert.rejects(receiveHostCopy(copy, Readable.from(changing())), /changed during the copy/);
  assert.deepEqual([fs.readdirSync(node), read(node, "data/rows")], [["data"], "live"]);
});

test("the directories that a copy creates above its mount are closed to the node's other users", async () => {
  const node = tree();
  fs.chmodSync(node, 0o755);
  await send(tree({ key: "secret" }), join(node, "shop/private/tls"));
  const modes = ["", "shop", "shop/private"].map((path) => fs.statSync(join(node, path)).mode & 0o777);
  assert.deepEqual(modes, [0o755, 0o700, 0o700]);
});

test("a link at a mounted path is followed, and one that a container can create is not", async () => {
  const from = tree({ file: "new" });
  const node = tree({ "disk/": "", "host/file": "host" });
  fs.symlinkSync("disk", join(node, "data"));
  await send(from, join(node, "data"));
  assert.equal(read(node, "disk/file"), "new");
  fs.symlinkSync(join(node, "host"), join(node, "disk/sub"));
  fs.symlinkSync(join(node, "host/file"), join(node, "disk/leaf"));
  for (const below of ["sub/file", "../host/file"])
    await assert.rejects(send(join(from, "file"), join(node, "data"), below, true), /symbolic link|within it/);
  await send(join(from, "file"), join(node, "data"), "leaf", true);
  assert.deepEqual([read(node, "host/file"), read(node, "disk/leaf")], ["host", "new"]);
});

test("the plan lists a service's access to its host, and what ties it to a node", () => {
  const device = { DriverConfig: { Options: { o: "bind", device: "/root" } } };
  const ContainerSpec = {
    Mounts: [
      { Type: "bind", Source: "/etc", ReadOnly: true },
      { Type: "volume", VolumeOptions: device },
      { Type: "volume" },
    ],
    CapabilityAdd: ["ALL"],
    Privileges: { Seccomp: { Mode: "unconfined" }, AppArmor: { Mode: "disabled" } },
  };
  const spec = {
    Labels: { "skein.devices": "/dev/fuse", "skein.placement.stay": "true" },
    TaskTemplate: { ContainerSpec, Networks: [{ Target: "id" }], Placement: { Constraints: [`node.id==${THERE}`] } },
  };
  assert.match(
    hostAccess(spec, [{ Id: "id", Name: "host" }]).join(),
    /^reads the host path \/etc,writes the host path \/root,.*ALL,.*fuse,.*network,seccomp.*apparmor=unconfined$/,
  );
  assert.match(newTies(undefined, spec, { ...unknownSwarm, nodes }).join(), /^pinned.*runs only on there$/);
  assert.deepEqual([newTies(spec, spec, unknownSwarm), hostAccess({}, [])], [[], []]);
});
