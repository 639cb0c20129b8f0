/**
 * Builds and runs the demo's and the console's images under Docker Engine. The base images are local substitutes, because the lab
 * reaches no registry.
 */
import assert from "node:assert/strict";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { outputOf } from "../../packaging/debian-archive.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import { Dockerd } from "../interop/support/dockerd.ts";
import { madeOnce } from "../support/fixture-cache.ts";
import { debianTree } from "../support/machine.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { builtPackage, documented, root } from "../support/package.ts";
import { eventually } from "../support/wait.ts";

const dockerd = new Dockerd("images", "10.161.3");
const dir = mkdtempSync(join(tmpdir(), "skein-images-"));

/** Runs a shell command in the checkout. Published ports are on loopback there. */
const sh = (command: string): string =>
  outputOf(
    "nsenter",
    [
      `--net=/run/netns/${dockerd.ns}`,
      "env",
      `DOCKER_HOST=unix://${dockerd.dir}/sock`,
      "DOCKER_BUILDKIT=0",
      "sh",
      "-ec",
      command,
    ],
    root,
  );
const succeeds = (command: string): boolean => sh(`if (${command}) >/dev/null 2>&1; then echo yes; fi`) !== "";

before(async () => {
  const packages = /--no-install-recommends (.*) \\/.exec(
    readFileSync(join(root, "packaging/demo/Dockerfile"), "utf8"),
  )?.[1];
  const tree = madeOnce(() => debianTree("image-base", "bookworm", "apt", packages ?? ""));
  // Docker 20.10 cannot run a privileged container on a machine that lacks a capability itself.
  dockerd.program = newerDocker();
  await dockerd.start();
  // The build must not reach beyond this machine.
  sh("ip route delete default");
  sh(`tar -C ${tree} -c . | docker import - debian:12-slim`);
});
after(async () => {
  await dockerd[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

test("one privileged container runs the three-host demo, also after a restart", async () => {
  builtPackage("tar");
  sh(documented("docker build -t skein-demo -f packaging/demo/Dockerfile ."));
  assert.match(sh("docker run --rm skein-demo 2>&1 || true"), /use docker run --privileged/);
  sh(documented("docker run -d --privileged --name skein -p 127.0.0.1:7373:7373 -p 127.0.0.1:8080:8080 skein-demo"));
  for (const starts of [1, 2]) {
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
    sh("docker stop -t 120 skein");
    assert.equal(sh("docker inspect -f '{{.State.ExitCode}}' skein").trim(), "0");
    sh(starts === 1 ? "docker start skein" : "docker rm -v skein");
  }
});

test("the console's image serves its page and has a working docker CLI", async () => {
  mkdirSync(join(dir, "bin"));
  cpSync(process.execPath, join(dir, "bin/node"));
  cpSync(join(bundledDir(), "docker"), join(dir, "bin/docker"));
  for (const [program, tag] of Object.entries({ node: "node:24-slim", docker: "docker:28-cli" })) {
    writeFileSync(join(dir, "bin/Dockerfile"), `FROM debian:12-slim\nCOPY ${program} /usr/local/bin/\n`);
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
