/** What a build puts into an image or a directory, compared with BuildKit's results. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { before, test } from "node:test";
import { BuildClient } from "../../support/build-client.ts";
import { control, type EngineHost, skipControl } from "../../support/engine.ts";
import { SourceServer } from "../../support/source-server.ts";
import { useLab } from "./lab.ts";

let host: EngineHost;
let client: BuildClient;

before(async () => {
  host = await useLab();
  client = new BuildClient(host);
});

const dockerfile = (...lines: string[]) => client.context({ Dockerfile: lines.join("\n"), f: "file" });
const [own, other] = process.arch === "arm64" ? ["arm64", "amd64"] : ["amd64", "arm64"];
const listing = (dir: string) => readdirSync(dir, { recursive: true }).sort();

test("an image has the platform that the client names, whatever its last stage runs on", async () => {
  const dir = dockerfile("FROM --platform=$BUILDPLATFORM alpine", "RUN touch /ran");
  assert.equal(await host.inspect(await client.build(dir, `--platform=linux/${other}`), "{{.Architecture}}"), other);
  assert.equal(await host.inspect(await client.build(dir), "{{.Architecture}}"), own);
  const empty = dockerfile(`FROM --platform=linux/${other} scratch`, "COPY f /");
  assert.equal(await host.inspect(await client.build(empty), "{{.Architecture}}"), own);
});

test("a child stage sees ENV and not ARG; here-documents ignore the escape directive", async () => {
  const dir = dockerfile(
    ...["# escape=`", "FROM alpine AS one", "ENV V=env", "ARG V=arg W=inherited", "FROM one AS two"],
    ...["COPY <<EOF /out", "$V $W `date` \\$V", "EOF", "RUN echo $V $W >>/out"],
    ...["FROM scratch", "COPY --from=two /out /"],
  );
  assert.equal((await client.files(dir)).text("out"), "env inherited `date` $V\nenv inherited\n");
});

test("a seeded cache has the owner of its seed, and is reset when the seed changes", async () => {
  const dir = dockerfile(
    ...["FROM alpine AS seed", "ARG NAME", "RUN mkdir -m 750 /seed && touch /seed/$NAME && chown 1000:7 /seed"],
    "FROM alpine AS user",
    "RUN --mount=type=cache,from=seed,source=/seed,target=/c echo $(stat -c %u:%g:%a /c) $(ls /c) >/out",
    ...["FROM scratch", "COPY --from=user /out /"],
  );
  assert.equal((await client.files(dir, "--build-arg=NAME=a")).text("out"), "1000:7:750 a\n");
  assert.equal((await client.files(dir, "--build-arg=NAME=b")).text("out"), "1000:7:750 b\n");
});

test("a later source of ADD overwrites an earlier one", async () => {
  const dir = dockerfile("FROM scratch", "ADD t.tar f /1/", "ADD f t.tar /2/", "ADD t.tar <<f /3/", "document", "f");
  execFileSync("tar", ["-C", client.context({ f: "archive" }), "-cf", join(dir, "t.tar"), "f"]);
  const { text } = await client.files(dir);
  assert.deepEqual(["1/f", "2/f", "3/f"].map(text), ["file", "archive", "document\n"]);
});

test("owners that the image does not know, symbolic modes, and directories below a setgid one", async () => {
  const dir = dockerfile(
    ...["FROM scratch AS empty", "COPY --chown=root:root f /root", "USER root", "WORKDIR /app"],
    ...["FROM alpine AS work", "COPY --from=empty / /t/", "COPY --chown=later:later f /t/later"],
    ...["COPY --chown=5:later f /t/group", "COPY --chmod=u=rwx,g=u,o= f /t/copied", "COPY --chmod=02775 f /t/octal"],
    ...["RUN mkdir /t/g && chgrp 9 /t/g && chmod 2775 /t/g", "COPY f /t/g/c/", "WORKDIR /t/g/w"],
    "RUN cd /t && stat -c '%n %u:%g %a' app later group copied octal g/c g/w >/out",
    ...["FROM scratch", "COPY --from=work /out /"],
  );
  assert.deepEqual((await client.files(dir)).text("out").trim().split("\n"), [
    ...["app 0:0 755", "later 0:0 644", "group 5:5 644", "copied 0:0 770", "octal 0:0 2775"],
    ...["g/c 0:9 2755", "g/w 0:9 2755"],
  ]);
});

test("WORKDIR keeps its trailing slash, and an image records when it was tagged", async () => {
  const began = Date.now();
  await client.build(dockerfile("FROM alpine", "WORKDIR /app/"), "-t", "slash");
  assert.equal(await host.inspect("slash", "{{.Config.WorkingDir}}"), "/app/");
  assert.equal(await host.docker("run", "--rm", "slash", "pwd"), "/app");
  const tagged = Date.parse(JSON.parse(await host.inspect("slash", "{{json .Metadata.LastTagTime}}")));
  assert.ok(began <= tagged && tagged <= Date.now(), new Date(tagged).toISOString());
});

test("names and patterns are matched by Unicode character", async () => {
  const names = ["a\u3000b", "x-é", "x-😀", "x-ab", "y-ä", "y-ü", "z-語", "z-ab", "sub/é", "sub/ab"];
  const dir = client.context({
    ...Object.fromEntries(names.map((name) => [name, ""])),
    ".dockerignore": "z-?\n",
    Dockerfile: "FROM scratch\nCOPY a\u3000b x-? y-[à-é] z-* /\nCOPY --exclude=? sub /rest/",
  });
  assert.deepEqual(listing((await client.files(dir)).path), [
    "a\u3000b",
    "rest",
    "rest/ab",
    "x-é",
    "x-😀",
    "y-ä",
    "z-ab",
  ]);
});

test("a Dockerfile or .dockerignore that is not UTF-8 is read correctly or refused", skipControl, async () => {
  const utf16 = (text: string) => Buffer.from(`\ufeff${text}`, "utf16le");
  const dir = client.context({
    Dockerfile: utf16("FROM scratch\r\nCOPY *é /\r\n"),
    ".dockerignore": utf16("privé\r\n"),
    privé: "",
    café: "",
  });
  assert.deepEqual(listing((await client.files(dir)).path), ["café"]);
  writeFileSync(join(dir, ".dockerignore"), "# é\nprivé\n", "latin1");
  assert.match(await client.failure(dir), /\.dockerignore: line 2: invalid UTF-8/);
  const latin1 = client.context({ Dockerfile: Buffer.from("# é\nFROM scratch\nENV A=é\n", "latin1") });
  assert.match(await client.failure(latin1), /line 3: invalid UTF-8/);
});

test("a named context replaces an image of any spelling, and a whole stage", async () => {
  const image = "=docker-image://alpine";
  const copies = dockerfile("FROM docker.io/org/nosuch:1.2", "COPY --from=docker.io/org/other:latest /bin/sh /copy");
  await client.build(copies, `--build-context=docker.io/org/nosuch:1.2${image}`, `--build-context=org/other${image}`);
  const replaced = dockerfile("FROM nosuch AS app", "RUN false");
  const id = await client.build(replaced, `--build-context=app${image}`);
  assert.equal(await host.inspect(id, "{{.RootFS.Layers}}"), await host.inspect("alpine", "{{.RootFS.Layers}}"));
  const files = `--build-context=app=${client.context({ given: "" })}`;
  const users = dockerfile("FROM nosuch AS app", "RUN false", "FROM app", "COPY --from=0 /given /by-number");
  assert.deepEqual(listing((await client.files(users, files)).path), ["by-number", "given"]);
});

const bakeFile = (platforms: readonly string[]) =>
  JSON.stringify({
    target: {
      base: { platforms, "dockerfile-inline": "FROM scratch\nARG TARGETARCH\nENV A=$TARGETARCH\nCOPY f /base" },
      app: {
        platforms,
        contexts: { base: "target:base" },
        tags: ["app"],
        "dockerfile-inline": "FROM base\nCOPY --from=base /base /for-$A",
      },
    },
  });

test("bake builds a target on one that is not exported, and leaves no image of that", async () => {
  const dir = client.context({ "docker-bake.json": bakeFile([]), f: "file" });
  const images = async () => (await host.docker("images", "-aq")).split("\n").length;
  const before = await images();
  await client.docker(dir, "buildx", "bake", "--pull", "app");
  assert.equal(await host.inspect("app", "{{index .Config.Env 1}}"), `A=${own}`);
  assert.equal(await images(), before + 1);
  writeFileSync(join(dir, "docker-bake.json"), bakeFile([`linux/${own}`, `linux/${other}`]));
  // Docker's default image store has one platform per build.
  if (control) return;
  await client.docker(dir, "buildx", "bake", "--set=app.output=type=local,dest=out", "app");
  for (const arch of [own, other]) assert.deepEqual(listing(join(dir, `out/linux_${arch}`)), ["base", `for-${arch}`]);
});

test("options of --output", async () => {
  const dir = dockerfile("FROM scratch", "ARG TARGETARCH NAME=$TARGETARCH", "COPY f /d/$NAME");
  const options = "rewrite-timestamp=true,compression=zstd,oci-mediatypes=true,unknown=1";
  assert.equal(await client.build(dir, "-o", `type=image,${options}`), await client.build(dir));
  await client.build(dir, "-o", "type=local,dest=../split,platform-split=true");
  assert.deepEqual(listing(join(dir, `../split/linux_${own}`)), ["d", `d/${own}`]);
  assert.match(await client.failure(dir, "-o", "type=local,dest=../no,platform-split=maybe"), /non-bool value/);
  if (control) return;
  const merged = [`--platform=linux/${own},linux/${other}`, "-o", "type=local,dest=../merged,platform-split=false"];
  await client.build(dir, ...merged);
  assert.deepEqual(listing(join(dir, "../merged")), ["d", "d/amd64", "d/arm64"]);
  assert.match(await client.failure(dir, ...merged, "--build-arg=NAME=same"), /cannot overwrite d\/same from linux/);
  assert.match(await client.failure(dir, "-o", "type=oci,dest=../x,compression=zstd"), /not support compression=zstd/);
});

test("private repositories and files get the client's secrets; a repository's URL may have a query", async () => {
  await using server = await SourceServer.start("10.240.0.1", host.scratch);
  const secrets = ["--secret=id=GIT_AUTH_TOKEN,src=f", "--secret=id=HTTP_AUTH_TOKEN_10.240.0.1,src=f"];
  const dir = dockerfile(
    "FROM scratch",
    `ADD ${server.url}/private/r.git?branch=main&subdir=sub /query`,
    `ADD --keep-git-dir ${server.url}/private/r.git#v1 /kept`,
    `ADD ${server.url}/private/gzip /gzip`,
  );
  writeFileSync(join(dir, "f"), SourceServer.token);
  const { path, text } = await client.files(dir, ...secrets);
  assert.deepEqual(["query/below", "kept/file", "gzip"].map(text), ["below", "first", "plain"]);
  assert.equal(execFileSync("git", ["-C", join(path, "kept"), "tag"], { encoding: "utf8" }), "v1\n");
  const remote = `${server.url}/private/r.git?tag=v1`;
  await client.docker(dir, "build", ...secrets, "-o", "../remote", remote);
  assert.deepEqual(listing(join(dir, "../remote")), ["file"]);
});
