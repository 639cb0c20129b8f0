/** Image operations on a host and with a registry, and containers created from the images. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { zstdCompressSync } from "node:zlib";
import { runCommand } from "../../src/lab/process.ts";
import { cliRelease, control, EngineHost, skipControl } from "../support/engine.ts";
import { startRegistry, type TestRegistry } from "../support/registry.ts";
import { Terminal } from "../support/terminal.ts";
import { eventually } from "../support/wait.ts";

let host: EngineHost;
let open: TestRegistry;
let locked: TestRegistry;

before(async () => {
  host = await EngineHost.make("images", "10.86.0.0/24");
  [open, locked] = await Promise.all([startRegistry(host, 5000), startRegistry(host, 5001, { password: true })]);
});
after(async () => {
  await open?.[Symbol.asyncDispose]();
  await locked?.[Symbol.asyncDispose]();
  await host?.[Symbol.asyncDispose]();
});

test("diff reports added, changed and deleted paths, and none of the engine's own files", async () => {
  await host.docker("run", "--name", "d0", "alpine", "true");
  assert.equal(await host.docker("diff", "d0"), "");
  await host.docker(
    ...["run", "--name", "d1", "-v", "/vol", "alpine", "sh", "-c"],
    "mkdir -p /new/deep; echo x > /new/deep/file; echo y >> /etc/passwd; rm /etc/group; echo z > /vol/unseen",
  );
  assert.deepEqual((await host.docker("diff", "d1")).split("\n").sort(), [
    "A /new",
    "A /new/deep",
    "A /new/deep/file",
    "A /vol",
    "C /etc",
    "C /etc/passwd",
    "D /etc/group",
  ]);
  assert.match((await host.attempt("diff", "nosuch")).stderr, /No such container: nosuch/);
  await host.clear();
});

test("save of a repository without a tag has all its tags, with or without a latest", async () => {
  const saved = async (name: string) => {
    const file = join(host.scratch, "repository.tar");
    await host.docker("save", "-o", file, name);
    const manifest = JSON.parse((await runCommand(["tar", "-xOf", file, "manifest.json"])).stdout) as {
      RepoTags: string[];
    }[];
    return manifest.flatMap(({ RepoTags }) => RepoTags).sort();
  };
  await host.docker("tag", "alpine", "kept:1");
  await host.docker("tag", "busybox", "kept:2");
  await host.docker("tag", "alpine", "kept/other:1");
  assert.deepEqual(await saved("kept"), ["kept:1", "kept:2"]);
  await host.docker("tag", "alpine", "kept:latest");
  assert.deepEqual(await saved("docker.io/library/kept"), ["kept:1", "kept:2", "kept:latest"]);
  assert.deepEqual(await saved("kept:latest"), ["kept:latest"]);
  await host.docker("rmi", "kept:1", "kept:2", "kept:latest", "kept/other:1");
  assert.match(
    (await host.attempt("save", "-o", join(host.scratch, "none.tar"), "kept")).stderr,
    /No such image|not exist/,
  );
});

test("commit: files, configuration, changes, history and sizes", async () => {
  await host.docker(
    ...["run", "--name", "c1", "-e", "A=1", "-l", "k=v", "alpine", "sh", "-c"],
    "dd if=/dev/zero of=/big bs=1024 count=300 2>/dev/null; rm -f /etc/group; ln -s /big /link",
  );
  const id = await host.docker(
    ...["commit", "-a", "Anna <a@b.c>", "-m", "because", "-c", 'CMD ["cat","/made"]', "-c", "ENV B=2", "c1", "made:1"],
  );
  assert.match(id, /^sha256:[0-9a-f]{64}$/);
  assert.equal(
    await host.inspect("made:1", "{{.Author}}|{{.Comment}}|{{.Config.Cmd}}|{{.Config.Labels.k}}"),
    "Anna <a@b.c>|because|[cat /made]|v",
  );
  assert.equal(await host.inspect("made:1", "{{.Parent}}"), await host.inspect("alpine", "{{.Id}}"));
  const env = await host.inspect("made:1", "{{json .Config.Env}}");
  assert.ok(env.includes("A=1") && env.includes("B=2"), env);
  const inside = await host.docker(
    ...[
      "run",
      "--rm",
      "made:1",
      "sh",
      "-c",
      "wc -c < /big; readlink /link; test -e /etc/group || echo gone; echo $A$B",
    ],
  );
  assert.deepEqual(inside.split("\n"), ["307200", "/big", "gone", "12"]);
  const steps = (
    await host.docker("history", "--human=false", "--no-trunc", "--format", "{{.Size}} {{.Comment}}", "made:1")
  ).split("\n");
  const [size = "", comment] = steps[0]?.split(" ") ?? [];
  assert.equal(comment, "because");
  assert.ok(Number(size) >= 307200 && Number(size) < 400_000, steps[0]);
  assert.ok(steps.length > 1);
  const [first, base] = [await host.inspect("made:1", "{{.Size}}"), await host.inspect("alpine", "{{.Size}}")].map(
    Number,
  );
  assert.equal((first ?? 0) - (base ?? 0), Number(size), "an image is as large as its layers");
  // Commit a running container without an image name. Its processes keep running afterwards.
  await host.docker("run", "-d", "--name", "c2", "alpine", "sleep", "1000");
  const nameless = await host.docker("commit", "c2");
  assert.equal(await host.inspect("c2", "{{.State.Status}}"), "running");
  await host.clear();
  const pruned = await host.docker("image", "prune", "-f");
  assert.match(pruned, new RegExp(`deleted: ${nameless}`));
  await host.docker("rmi", "made:1");
  assert.match((await host.attempt("commit", "nosuch", "x")).stderr, /No such container: nosuch/);
});

test("commit preserves and deletes file names that are not valid UTF-8", async () => {
  const names = String.raw`dir=$(printf '/caf\351'); file=$(printf '/\377');`;
  const step = async (from: string, to: string, script: string) => {
    await host.docker("run", "--name", "odd", from, "sh", "-ec", `${names} ${script}`);
    await host.docker("commit", "odd", to);
    await host.docker("rm", "odd");
  };
  await step("alpine", "odd:1", "mkdir $dir /anew; touch $dir/a $dir/b $file /anew$file");
  await step("odd:1", "odd:2", "rm $dir/a $file");
  await step("odd:2", "odd:3", "rm -r /anew; mkdir /anew");
  const inspectFiles = `${names} ls $dir; ls /anew; test -e $file || echo gone`;
  assert.equal(await host.docker("run", "--rm", "odd:3", "sh", "-c", inspectFiles), "b\ngone");
  await host.docker("rmi", "odd:3", "odd:2", "odd:1");
});

test("an image with several names is listed under the requested ones", async () => {
  for (const name of ["names/one:1", "names/one:2", "names/two"]) await host.docker("tag", "alpine", name);
  const listed = (wanted: string) => host.docker("images", "--format", "{{.Repository}}:{{.Tag}}", wanted);
  assert.equal(await listed("names/two"), "names/two:latest");
  assert.deepEqual((await listed("names/one")).split("\n").sort(), ["names/one:1", "names/one:2"]);
  await host.docker("rmi", "names/one:1", "names/one:2", "names/two");
});

test("prune frees only data that no other image uses", async () => {
  await host.docker("run", "--name", "p1", "alpine", "dd", "if=/dev/zero", "of=/big", "bs=1000000", "count=3");
  const id = await host.docker("commit", "p1");
  await host.docker("rm", "p1");
  const text = await host.docker("image", "prune", "-f");
  assert.match(text, new RegExp(`deleted: ${id}`));
  assert.match(text, /Total reclaimed space: 3(\.\d+)?MB/);
});

test("push and pull: a round trip, with progress per layer and nothing sent twice", async () => {
  const name = `${open.address}/team/app:1`;
  await host.docker(
    "run",
    "--name",
    "a1",
    "alpine",
    "sh",
    "-c",
    "head -c 2000000 /dev/urandom > /data; md5sum < /data > /sum",
  );
  const id = await host.docker("commit", "a1", name);
  const pushed = await host.docker("push", name);
  assert.match(pushed, new RegExp(`^The push refers to repository \\[${open.address}/team/app\\]`));
  assert.match(pushed, /^[0-9a-f]{12}: Preparing$/m);
  assert.match(pushed, /^[0-9a-f]{12}: Pushed$/m);
  const [, digest = ""] = /^1: digest: (sha256:[0-9a-f]{64}) size: \d+$/m.exec(pushed) ?? [];
  assert.notEqual(digest, "", pushed);
  assert.equal(
    await host.inspect(name, "{{json .RepoDigests}}"),
    JSON.stringify([`${open.address}/team/app@${digest}`]),
  );
  const { blob } = open;
  const { layers } = JSON.parse(readFileSync(blob(digest), "utf8"));
  for (const { mediaType, digest: layer, size } of layers) {
    assert.equal(mediaType, "application/vnd.docker.image.rootfs.diff.tar.gzip");
    const bytes = readFileSync(blob(layer));
    assert.deepEqual([bytes.length, bytes.readUInt16BE()], [size, 0x1f8b]);
  }
  await host.docker("tag", name, `${open.address}/team/app:2`);
  const again = await host.docker("push", `${open.address}/team/app:2`);
  assert.match(again, /Layer already exists/);
  assert.doesNotMatch(again, /: Pushed$/m);
  await host.docker("rm", "a1");
  await host.docker("rmi", name, `${open.address}/team/app:2`);
  assert.notEqual((await host.attempt("image", "inspect", id)).code, 0);

  await using terminal = new Terminal(host.command(["pull", name]));
  await terminal.see(/Pull(ing fs layer|ed)?|Download/);
  const screen = await terminal.see(/Status: Downloaded newer image/);
  assert.match(screen, /Pull complete/);
  assert.match(screen, new RegExp(`Digest: ${digest}`));
  assert.equal(await terminal.ended(), 0);
  assert.equal(await host.inspect(name, "{{.Id}}"), id);
  assert.equal(await host.docker("run", "--rm", name, "sh", "-c", "md5sum < /data | cmp - /sum && echo same"), "same");
  const pulls = open.pulls();
  assert.match(await host.docker("pull", name), /Image is up to date/);
  assert.ok(pulls > 0);
  assert.equal(open.pulls(), pulls, "an up-to-date image does not count against the pull rate limit");
  assert.match(await host.docker("pull", `${open.address}/team/app@${digest}`), /Digest: /);
  await host.docker("tag", name, `${open.address}/team/app:3`);
  const all = await host.docker("push", "-a", `${open.address}/team/app`);
  assert.match(all, /^1: digest: /m);
  assert.match(all, /^3: digest: /m);
  const other = `${open.address}/team/other`;
  await host.docker("tag", name, other);
  const mounted = await host.docker("push", other);
  assert.equal(mounted.match(/: Mounted from team\/app$/gm)?.length, layers.length, mounted);
  assert.match(mounted, new RegExp(`digest: ${digest}`));
  assert.deepEqual(
    (await host.docker("images", "-q", other)).split("\n"),
    [id.slice(7, 19)],
    "without its other names",
  );
});

test("pull -a: every tag; existing data is not reported as pulled; a nonexistent repository", async () => {
  const repository = `${open.address}/team/many`;
  for (const tag of ["1", "2"]) {
    await host.docker("run", "--name", "many", "alpine", "sh", "-c", `echo ${tag} > /tag`);
    await host.docker("commit", "many", `${repository}:${tag}`);
    await host.docker("push", `${repository}:${tag}`);
    await host.docker("rm", "many");
  }
  await host.docker("rmi", `${repository}:1`, `${repository}:2`);
  const pulled = await host.docker("pull", "-a", repository);
  for (const tag of ["1", "2"]) {
    assert.match(pulled, new RegExp(`^${tag}: Pulling from team/many$`, "m"));
    assert.equal(await host.docker("run", "--rm", `${repository}:${tag}`, "cat", "/tag"), tag);
  }
  assert.match(pulled, /^[0-9a-f]{12}: Already exists$/m);
  assert.match(pulled, /^[0-9a-f]{12}: Pull complete$/m);
  const again = await host.docker("pull", `${repository}:2`);
  assert.doesNotMatch(again, /Pulling fs layer|Already exists|Pull complete/);
  const none = await host.attempt("pull", "-a", `${open.address}/team/none`);
  assert.notEqual(none.code, 0);
  assert.match(none.stderr, /repository \S+\/team\/none not found: name unknown/);
});

/** Sends a request as SDKs do, with the tag left in the image name. */
async function post(path: string): Promise<void> {
  const curl = ["curl", "-s", "-X", "POST", "-H", "X-Registry-Auth: e30=", "--unix-socket", host.host("host").socket];
  assert.doesNotMatch((await runCommand([...curl, `http://d/v1.41/${path}`])).stdout, /"message"/, path);
}

test("a tag in the name is the only one that is pushed", async () => {
  const repository = `${open.address}/only`;
  for (const tag of ["1", "draft"]) await host.docker("tag", "alpine", `${repository}:${tag}`);
  await post(`images/${repository}:1/push`);
  await host.docker("rmi", `${repository}:1`, `${repository}:draft`);
  const { stdout } = await host.in("host", "curl", "-s", `http://${open.address}/v2/only/tags/list`);
  assert.deepEqual(JSON.parse(stdout).tags, ["1"]);
});

test("the tag parameter overrides a tag in the name", async () => {
  const repository = `${open.address}/twice`;
  await post(`images/alpine/tag?repo=${repository}:0&tag=1`);
  await post(`images/${repository}:0/push?tag=1`);
  await host.docker("rmi", `${repository}:1`);
  await post(`images/create?fromImage=${repository}:0&tag=1`);
  const id = await host.docker("create", "alpine", "true");
  await post(`commit?container=${id}&repo=${repository}:0&tag=2`);
  await host.docker("rm", id);
  await host.docker("rmi", `${repository}:2`, `${repository}:1`);
});

test("zstd-compressed layers are pushed and pulled", {
  skip: control ? "unknown to 20.10" : false,
}, async () => {
  const name = `${open.address}/team/zstd`;
  await host.docker("create", "--name", "zstd", "alpine");
  const archive = join(host.scratch, "z.tar");
  await host.docker("export", "-o", archive, "zstd");
  writeFileSync(archive, zstdCompressSync(readFileSync(archive)));
  await host.docker("rm", "zstd");
  const id = await host.docker("import", archive, name);
  assert.equal(await host.docker("history", "--format", "{{.Comment}}", name), "Imported from -");
  await host.docker("push", name);
  await host.docker("rmi", name);
  await host.docker("pull", name);
  assert.equal(await host.inspect(name, "{{.Id}}"), id);
  assert.equal(await host.docker("run", "--rm", name, "echo", "runs"), "runs");
});

test(
  "a multi-platform image is pushed and saved whole, or for the requested platform",
  cliRelease < 28 ? { skip: "this command line has no `save --platform`" } : skipControl,
  async () => {
    const name = `${open.address}/team/several:1`;
    await host.docker("load", "-i", await severalPlatforms(name, ["arm64", "amd64"]));

    const inRegistry = async () => {
      const accept = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.v2+json";
      const url = `http://${open.address}/v2/team/several/manifests/1`;
      return JSON.parse((await host.in("host", "curl", "-s", "-H", `Accept: ${accept}`, url)).stdout);
    };
    await host.docker("push", "--platform", "linux/arm64", name);
    const one = await inRegistry();
    await host.docker("push", name);
    const { manifests } = await inRegistry();
    assert.deepEqual(
      manifests.map((part: { platform: { architecture: string } }) => part.platform.architecture),
      ["arm64", "amd64"],
    );
    await host.docker("rmi", name);
    await host.docker("pull", "--platform", "linux/arm64", name);
    assert.equal(await host.inspect(name, "{{.Architecture}} {{.Id}}"), `arm64 ${one.config.digest}`);
    const digestTold = (said: string) => /^Digest: (\S+)/m.exec(said)?.[1];
    const other = await host.docker("pull", name);
    assert.equal(await host.inspect(name, "{{.Architecture}}"), "amd64", "the same digest, and another image");
    const pulls = open.pulls();
    assert.equal(digestTold(await host.docker("pull", name)), digestTold(other));
    assert.equal(open.pulls(), pulls);
    await host.docker("rmi", name, one.config.digest);

    await host.docker("load", "-i", join(host.scratch, "several.tar"));
    const saved = join(host.scratch, "arm64.tar");
    await host.docker("save", "--platform", "linux/arm64", "-o", saved, name);
    const [{ Config }] = JSON.parse((await runCommand(["tar", "-xOf", saved, "manifest.json"])).stdout);
    assert.equal(JSON.parse((await runCommand(["tar", "-xOf", saved, Config])).stdout).architecture, "arm64");
    for (const command of [["save", "-o", saved], ["push"]]) {
      const { code, stderr } = await host.attempt(...command, "--platform", "linux/s390x", name);
      assert.notEqual(code, 0);
      assert.match(stderr, /does not match the specified platform: wanted linux\/s390x/);
    }

    // The same image arrives again with a single platform. A new tag must refer to whatever its source refers to.
    await host.docker("tag", name, "whole:1");
    await host.docker("save", "--platform", "linux/amd64", "-o", saved, name);
    await host.docker("load", "-i", saved);
    await host.docker("tag", "whole:1", name);
    await host.docker("push", name);
    assert.deepEqual((await inRegistry()).manifests, manifests);
    await host.docker("rmi", name, "whole:1");
  },
);

/** An archive of one image for several platforms, as `docker save` writes it. */
async function severalPlatforms(name: string, architectures: readonly string[]): Promise<string> {
  const layout = join(host.scratch, "several");
  const root = join(host.scratch, "root.tar");
  mkdirSync(layout);
  await host.docker("create", "--name", "root", "alpine");
  await host.docker("export", "-o", root, "root");
  await host.docker("rm", "root");
  const manifests: object[] = [];
  for (const architecture of architectures) {
    const part = `part:${architecture}`;
    await host.docker("import", "--platform", `linux/${architecture}`, root, part);
    await host.docker("save", "-o", `${layout}.tar`, part);
    await runCommand(["tar", "-C", layout, "-xf", `${layout}.tar`]);
    const [{ annotations: _, ...manifest }] = JSON.parse(readFileSync(join(layout, "index.json"), "utf8")).manifests;
    manifests.push({ ...manifest, platform: { os: "linux", architecture } });
    await host.docker("rmi", part);
  }
  const mediaType = "application/vnd.oci.image.index.v1+json";
  const index = JSON.stringify({ schemaVersion: 2, mediaType, manifests });
  const hex = createHash("sha256").update(index).digest("hex");
  writeFileSync(join(layout, "blobs/sha256", hex), index);
  const annotations = { "io.containerd.image.name": name };
  const top = { mediaType, digest: `sha256:${hex}`, size: index.length, annotations };
  writeFileSync(join(layout, "index.json"), JSON.stringify({ schemaVersion: 2, mediaType, manifests: [top] }));
  rmSync(join(layout, "manifest.json"));
  await runCommand(["tar", "-C", layout, "-cf", `${layout}.tar`, "."]);
  return `${layout}.tar`;
}

test("an image's manifest, platform, sizes and containers are returned on request", skipControl, async () => {
  const id = await host.docker("create", "alpine");
  const ask = async (path: string) => {
    const socket = host.host("host").socket;
    return JSON.parse((await runCommand(["curl", "-s", "--unix-socket", socket, `http://d/${path}`])).stdout);
  };
  const image = await ask("v1.48/images/alpine/json?manifests=1");
  const [manifest] = image.Manifests;
  assert.deepEqual([manifest.Kind, manifest.Available, manifest.ImageData.Containers], ["image", true, [id]]);
  assert.deepEqual(manifest.ImageData.Platform, { os: image.Os, architecture: image.Architecture });
  assert.equal(manifest.Size.Total, manifest.Size.Content + image.Size);
  assert.match(manifest.ID, /^sha256:[0-9a-f]{64}$/);
  const listed = async (version: string) =>
    (await ask(`v${version}/images/json?manifests=1`)).find(({ Id }: { Id: string }) => Id === image.Id).Manifests;
  assert.deepEqual(await listed("1.47"), [manifest]);
  assert.equal(await listed("1.46"), undefined, "this API version lacks the field");
  const entry = (await ask("v1.57/images/json?manifests=1")).find(({ Id }: { Id: string }) => Id === image.Id);
  assert.deepEqual([entry.Size, entry.Containers], [manifest.Size.Total, 1]);
  const [container] = await ask("v1.48/containers/json?all=1");
  assert.deepEqual(container.ImageManifestDescriptor, {
    ...manifest.Descriptor,
    platform: manifest.ImageData.Platform,
  });
  await host.clear();
});

test("failed pushes and pulls report the cause", async () => {
  const missing = await host.attempt("push", `${open.address}/none:1`);
  assert.equal(missing.code, 1);
  assert.match(missing.stderr, new RegExp(`does not exist locally with the tag: ${open.address}/none`));
  assert.match((await host.attempt("pull", `${open.address}/none:1`)).stderr, /not found/);
  const unreachable = await host.attempt("pull", "localhost:5999/x");
  assert.match(unreachable.stderr, /connection refused|ECONNREFUSED/);
});

test("login: wrong and right passwords; pull and push require credentials; logout", async () => {
  const name = `${locked.address}/private`;
  await host.docker("tag", "alpine", name);
  assert.match((await host.attempt("push", name)).stderr, /no basic auth credentials/);
  const login = (password: string) =>
    runCommand(host.command(["login", "-u", "anna", "--password-stdin", locked.address]), {
      input: Buffer.from(password),
    });
  const wrong = await login("wrong");
  assert.notEqual(wrong.code, 0);
  assert.match(wrong.stderr, /[Uu]nauthorized/);
  const right = await login("secret");
  assert.match(right.stdout, /Login Succeeded/, right.stderr);
  assert.match(await host.docker("push", name), /latest: digest: sha256:/);
  await host.docker("rmi", name);
  assert.match(await host.docker("pull", name), /Downloaded newer image|up to date/);
  await host.docker("logout", locked.address);
  await host.docker("rmi", name);
  const denied = await host.attempt("pull", name);
  assert.notEqual(denied.code, 0);
  assert.match(denied.stderr, /no basic auth credentials|unauthorized|denied/);
});

test("a corrupt layer from a registry is rejected and leaves nothing behind", async () => {
  const name = `${open.address}/liar`;
  await host.docker("run", "--name", "li", "alpine", "sh", "-c", "echo honest > /file");
  await host.docker("commit", "li", name);
  await host.docker("push", name);
  await host.docker("rm", "li");
  const top = (await host.json<string[]>("inspect", "-f", "{{json .RootFS.Layers}}", name)).length;
  assert.ok(top >= 2);
  await host.docker("rmi", name);
  const manifest = await runCommand([
    ...["nsenter", "-t", String(host.state.init.pid), "--net", "curl", "-s", "-H"],
    ...[
      "Accept: application/vnd.docker.distribution.manifest.v2+json",
      `http://${open.address}/v2/liar/manifests/latest`,
    ],
  ]);
  const { layers } = JSON.parse(manifest.stdout) as { layers: { digest: string; size: number }[] };
  const { digest, size } = layers.at(-1) ?? { digest: "", size: 0 };
  const blob = open.blob(digest);
  assert.ok(existsSync(blob));
  const truth = readFileSync(blob);
  writeFileSync(blob, Buffer.alloc(size, 7));
  const lied = await host.attempt("pull", name);
  assert.notEqual(lied.code, 0);
  assert.match(lied.stderr, /verification failed/);
  assert.notEqual((await host.attempt("image", "inspect", name)).code, 0);
  writeFileSync(blob, truth);
  assert.match(await host.docker("pull", name), /Downloaded newer image/);
  assert.equal(await host.docker("run", "--rm", name, "cat", "/file"), "honest");
});

test("cp: symlinks are preserved, are followed with -L, and cannot escape the container", async () => {
  await host.docker("run", "-d", "--name", "cp", "alpine", "sleep", "1000");
  const dir = join(host.scratch, "tree");
  mkdirSync(join(dir, "sub"), { recursive: true });
  writeFileSync(join(dir, "sub/file"), "content");
  symlinkSync("sub/file", join(dir, "good"));
  symlinkSync("/etc/hostname", join(dir, "absolute"));
  await host.docker("cp", dir, "cp:/tree");
  const seen = await host.docker(
    "exec",
    "cp",
    "sh",
    "-c",
    "readlink /tree/good; readlink /tree/absolute; cat /tree/good",
  );
  assert.deepEqual(seen.split("\n"), ["sub/file", "/etc/hostname", "content"]);
  // Copy a directory's contents into an existing directory.
  await host.docker("exec", "cp", "mkdir", "/into");
  await host.docker("cp", `${dir}/.`, "cp:/into");
  assert.equal(await host.docker("exec", "cp", "cat", "/into/sub/file"), "content");
  await host.docker("cp", "cp:/tree/good", join(host.scratch, "link"));
  assert.equal(readlinkSync(join(host.scratch, "link")), "sub/file");
  await host.docker("cp", "-L", "cp:/tree/good", join(host.scratch, "followed"));
  assert.equal(lstatSync(join(host.scratch, "followed")).isFile(), true);
  assert.equal(readFileSync(join(host.scratch, "followed"), "utf8"), "content");
  // An absolute symlink in the container resolves to the container's path, not the host's.
  await host.docker("exec", "cp", "ln", "-s", "/etc", "/etclink");
  await host.docker("cp", join(dir, "sub/file"), "cp:/etclink/planted");
  assert.equal(await host.docker("exec", "cp", "cat", "/etc/planted"), "content");
  assert.equal(existsSync("/etc/planted"), false);
  assert.match(
    (await host.attempt("cp", join(dir, "sub/file"), "cp:/no/such/dir/")).stderr,
    /[Nn]o such|[Cc]ould not find/,
  );
  assert.notEqual((await host.attempt("cp", dir, "cp:/etc/passwd")).code, 0, "a directory does not replace a file");
  await host.clear();
});

test("an image that is removed during a save or push arrives intact, and stays removed", skipControl, async () => {
  const name = `${open.address}/leaving`;
  const make = async () => {
    await host.docker("tag", "alpine", name);
    for (const layer of ["one", "two"]) {
      await host.docker("run", "--name", layer, name, "sh", "-c", `head -c 8000000 /dev/urandom > /${layer}`);
      await host.docker("commit", layer, name);
    }
    await host.clear();
  };
  const remove = async () => {
    await host.docker("rmi", name);
    await host.docker("image", "prune", "-f");
  };
  const begin = (...args: string[]) => {
    const [cli = "", ...words] = host.command(args);
    const { stdout } = spawn(cli, words, { stdio: ["ignore", "pipe", "inherit"] });
    return stdout;
  };
  await make();
  const saving = begin("save", name);
  await once(saving, "readable");
  await remove();
  const loaded = await runCommand(host.command(["load"]), { input: saving });
  assert.match(loaded.stdout, /^Loaded image: .*leaving:latest$/m, `${loaded.stdout}${loaded.stderr}`);
  assert.equal(await host.docker("run", "--rm", name, "sh", "-c", "cat /one /two | wc -c"), "16000000");
  await remove();
  await make();
  const id = await host.inspect(name, "{{.Id}}");
  const registry = (signal: string) =>
    host.in("host", "pkill", signal, "-f", `^docker-registry serve ${host.scratch}/`);
  await registry("-STOP");
  let said = "";
  const pushing = begin("push", name).on("data", (part) => {
    said += part;
  });
  const pushed = once(pushing, "end");
  try {
    const unread = async () => (await host.in("host", "ss", "-Htn", "state", "established", "sport", ":5000")).stdout;
    await eventually("the registry has a pending request", async () => /^[1-9]/m.test(await unread()));
    await remove();
  } finally {
    await registry("-CONT");
  }
  await pushed;
  assert.match(said, /latest: digest: sha256:/);
  assert.match((await host.attempt("image", "inspect", id)).stderr, /No such image/);
  assert.equal(await host.docker("run", "--rm", name, "sh", "-c", "cat /one /two | wc -c"), "16000000");
  await remove();
});

test("rmi -f by id keeps the tags of a running container's image", async (t) => {
  await host.docker("run", "--name", "maker", "alpine", "touch", "/needed");
  const id = await host.docker("commit", "maker", "needed:1");
  await host.docker("run", "-d", "--name", "user", "needed:1", "sleep", "1000");
  t.after(() => host.attempt("rm", "-f", "maker", "user"));
  assert.match((await host.attempt("rmi", "-f", id)).stderr, /\(cannot be forced\) - image is being used by running/);
  assert.equal(await host.inspect("needed:1", "{{.Id}}"), id);
  await host.docker("stop", "-t0", "user");
  assert.match(await host.docker("rmi", "-f", id), /Untagged: needed:1/);
});

test("images created in the same second are ordered correctly, and events name them by id", async (t) => {
  await host.docker("create", "--name", "quick", "alpine", "true");
  t.after(() => host.attempt("rm", "quick"));
  const ids: string[] = [];
  for (const tag of ["a", "b", "c", "d"]) ids.push(await host.docker("commit", "quick", `quick:${tag}`));
  const between = await host.docker("images", "--format", "{{.Tag}}", "-f", "since=quick:a", "-f", "before=quick:d");
  assert.deepEqual(between.split("\n").sort(), ["b", "c"]);
  await host.docker("rmi", "quick:d");
  // Without --since, all stored events are returned.
  const now = (Date.now() / 1000).toFixed(3);
  const untagged = await host.docker("events", "--until", now, "-f", "event=untag", "--format", "{{.Actor.ID}}");
  assert.equal(untagged.split("\n").at(-1), ids[3]);
});

test("import fetches a URL", async (t) => {
  const dir = join(host.scratch, "served");
  mkdirSync(dir);
  await host.docker("create", "--name", "exported", "alpine", "true");
  await host.docker("export", "-o", join(dir, "root.tar"), "exported");
  const serve = ["busybox", "httpd", "-f", "-p", "127.0.0.1:8149", "-h", "/srv"];
  await host.docker("run", "-d", "--name", "server", "--network", "host", "-v", `${dir}:/srv`, "alpine", ...serve);
  t.after(() => host.attempt("rm", "-f", "exported", "server"));
  await eventually("the server responds", async () =>
    /404/.test((await host.attempt("import", "http://127.0.0.1:8149/none.tar")).stderr),
  );
  await host.docker("import", "-c", "ENV FROM=url", "http://127.0.0.1:8149/root.tar", "fetched");
  assert.match(await host.docker("run", "--rm", "fetched", "env"), /^FROM=url$/m);
  assert.equal(await host.inspect("fetched", "{{.Comment}}"), "Imported from http://127.0.0.1:8149/root.tar");
});
