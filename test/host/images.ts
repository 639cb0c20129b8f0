/**
 * Builds and runs the demo's and the console's images under Docker Engine. The base images are local substitutes, because the lab
 * reaches no registry.
 */
import assert from "node:assert/strict";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { librariesIn } from "../../src/lab/image/packages.ts";
import { outputOf } from "../../packaging/debian-archive.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import { Dockerd } from "../interop/support/dockerd.ts";
import { madeOnce } from "../support/fixture-cache.ts";
import { debianTree } from "../support/machine.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { documented, root, version } from "../support/package.ts";
import { eventually } from "../support/wait.ts";
import { commitOf } from "../../src/base/installation.ts";
import { runCommand } from "../../src/lab/process.ts";
import { cloneWorkingTree } from "../support/clone.ts";
import { newerCli } from "../support/newer-clients.ts";
import { PackageProxy } from "../support/package-proxy.ts";
import { readText } from "../../src/base/storage/file.ts";

const BUILD_TIMEOUT_MS = 30 * 60_000;
const dockerd = new Dockerd("images", "10.161.3");
const dir = mkdtempSync(join(tmpdir(), "skein-images-"));
const clone = join(dir, "clone");
const config = join(dir, "config");
const cli = newerCli(config);
let proxy: PackageProxy | undefined;

/** The arguments of nsenter for a shell command beside the engine. Published ports are on loopback there. */
const besideEngine = (command: string): string[] => [
  `--net=/run/netns/${dockerd.ns}`,
  "env",
  `DOCKER_HOST=unix://${dockerd.dir}/sock`,
  `DOCKER_CONFIG=${config}`,
  `PATH=${dirname(cli)}:${process.env.PATH}`,
  ...["sh", "-ec", command],
];
const sh = (command: string): string => outputOf("nsenter", besideEngine(command), root);
const succeeds = (command: string): boolean => sh(`if (${command}) >/dev/null 2>&1; then echo yes; fi`) !== "";
/** Does not block this process, whose proxy serves the build's downloads. */
const inClone = (command: string) =>
  runCommand(["nsenter", ...besideEngine(command)], { cwd: clone, timeoutMs: BUILD_TIMEOUT_MS });

before(async () => {
  const tree = madeOnce(() => debianTree("image-base", "bookworm", "apt", "apt"));
  // Docker 20.10 cannot run a privileged container on a machine that lacks a capability itself.
  dockerd.program = newerDocker();
  await dockerd.start();
  // The build reaches only the package registries.
  sh("ip route delete default");
  proxy = new PackageProxy(`/run/netns/${dockerd.ns}`, dockerd.address);
  const settings = join(dir, "settings");
  proxy.configure(settings, ["root"]);
  // Like the registry's image, it has no package lists, and its dpkg does not sync each file.
  sh(`mkdir -p ${settings}/etc/dpkg/dpkg.cfg.d && echo force-unsafe-io >${settings}/etc/dpkg/dpkg.cfg.d/unsafe-io`);
  const excluded = "--exclude='./var/lib/apt/lists/*' --exclude='./var/cache/apt/*'";
  sh(
    `tar -c ${excluded} -C ${tree} . -C ${settings} $(find ${settings} -type f -printf "%P ") | docker import - debian:12-slim`,
  );
  cloneWorkingTree(clone);
});
after(async () => {
  proxy?.[Symbol.dispose]();
  await dockerd[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

/** Waits until the demo has started `starts` times, and uses it. */
async function checkDemo(starts: number): Promise<void> {
  const log = await eventually("the demo is ready, or has failed", async () => {
    const text = sh("docker logs skein 2>&1");
    const isOver = text.split("docker exec -it").length > starts || !succeeds("docker exec skein true");
    return isOver && text;
  });
  assert.equal(log.match(/all 3 hosts respond on port 8080/g)?.length, starts, log);
  assert.equal(sh(documented("docker exec skein docker node ls")).match(/Ready/g)?.length, 3);
  await eventually("the service is published", async () =>
    succeeds("curl -fsS http://127.0.0.1:8080/ | grep 'Hello from'"),
  );
  const link = log.match(/http:\/\/\S+:7373\S*/g)?.at(-1) ?? "";
  assert.match(sh(`curl -fsSL '${link}'`), /<html/i);
}

test("one command builds and starts the demo from a fresh clone, and an interrupt removes it", async () => {
  const demo = inClone(`echo $$ >${dir}/pid; exec ${documented("bin/demo")} >${dir}/log 2>&1`);
  let hasEnded = false;
  void demo.then(() => (hasEnded = true));
  const log = () => readText(join(dir, "log"));
  await eventually("the demo has started", () => hasEnded || log().includes("docker exec -it"), BUILD_TIMEOUT_MS);
  assert.ok(!hasEnded, log().slice(-4000));
  await checkDemo(1);
  assert.equal(sh("docker exec skein skein --version"), `${version} (commit ${commitOf(clone).slice(0, 7)})\n`);
  sh(`kill -INT $(cat ${dir}/pid)`);
  assert.equal((await demo).code, 0, log().slice(-4000));
  assert.equal(sh("docker ps -aq; docker volume ls -q"), "");
});

test("the demo's container asks for its privileges, and works after a restart", async () => {
  assert.match(sh("docker run --rm skein-demo 2>&1 || true"), /use docker run --privileged/);
  sh(documented("docker run -d --privileged --name skein -p 127.0.0.1:7373:7373 -p 127.0.0.1:8080:8080 skein-demo"));
  for (const starts of [1, 2]) {
    await checkDemo(starts);
    sh("docker stop -t 120 skein");
    assert.equal(sh("docker inspect -f '{{.State.ExitCode}}' skein").trim(), "0");
    sh(starts === 1 ? "docker start skein" : "docker rm -v skein");
  }
});

test("another target exports the packages", async () => {
  const build = documented("docker build --target packages --output packages -f packaging/demo/Dockerfile .");
  const { code, stderr } = await inClone(`${build} ${documented('--build-arg OPTIONS="--format deb --arch amd64"')}`);
  assert.equal(code, 0, stderr.slice(-4000));
  assert.deepEqual(readdirSync(join(clone, "packages")), ["SHA256SUMS", `skein_${version}_amd64.deb`]);
  sh(`cd ${clone}/packages && sha256sum --check SHA256SUMS`);
});

test("skein hosts builds its package with that target for a user who is not root, and only once", async () => {
  rmSync(join(clone, "packages"), { recursive: true, force: true });
  const script = `process.getuid = () => 1000;
    const { packagesFor, packagesText } = await import("./src/cli/hosts/packages.ts");
    console.log(packagesText(packagesFor([{ architecture: "amd64", formats: ["deb"] }])))`;
  for (const builds of [true, false]) {
    const { stdout, stderr } = await inClone(`${process.execPath} -e '${script}'`);
    assert.equal(stdout.trim(), `Package: ${clone}/packages/skein_${version}_amd64.deb`, stderr.slice(-4000));
    assert.equal(stderr.includes("exporting to client"), builds);
  }
});

test("the console's image serves its page and has a working docker CLI", async () => {
  mkdirSync(join(dir, "bin"));
  cpSync(process.execPath, join(dir, "bin/node"));
  cpSync(join(bundledDir(), "docker"), join(dir, "bin/docker"));
  const atomic = (await librariesIn("/", process.execPath)).find((path) => path.includes("libatomic"));
  cpSync(`/${atomic}`, join(dir, "bin/libatomic.so.1"), { dereference: true });
  for (const [program, tag] of Object.entries({ node: "node:26-slim", docker: "docker:28-cli" })) {
    writeFileSync(
      join(dir, "bin/Dockerfile"),
      `FROM debian:12-slim\nCOPY ${program} /usr/local/bin/\nCOPY libatomic.so.1 /usr/lib/\n`,
    );
    sh(`docker build -t ${tag} ${dir}/bin`);
  }
  sh("bin/build && docker build -t skein-console -f console/Dockerfile .");
  const hash = sh("echo 'a long enough password' | bin/skein console password").trim();
  writeFileSync(join(dir, "users.yaml"), `users:\n  anna: { role: admin, password: ${JSON.stringify(hash)} }\n`);
  sh(`docker run -d --name console --network host -v ${dir}/users.yaml:/users.yaml:ro -v ${dockerd.dir}/sock:/run/skein/docker.sock \\
    skein-console --listen 127.0.0.1:8443 --address http://127.0.0.1:8443 --users /users.yaml`);
  await eventually("the console responds", async () => {
    assert.ok(succeeds("docker exec console true"), sh("docker logs console 2>&1"));
    return succeeds("curl -fsSL http://127.0.0.1:8443/ | grep -i '<html'");
  });
  assert.match(sh("docker exec console docker -H unix:///run/skein/docker.sock ps"), /skein-console/);
  sh("docker rm -f console");
});
