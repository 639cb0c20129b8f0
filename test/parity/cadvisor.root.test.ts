/**
 * Debian's cAdvisor, in a container with the mounts of its published stacks, exports the same metrics on both engines.
 * The files that it needs survive a restart.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { terminate } from "../../src/base/process/process.ts";
import { daemonCommand } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { debianLatest } from "../support/debian-latest.ts";
import { ensureDaemon } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { eventually } from "../support/wait.ts";

let lab: TestLab;
let cadvisor: string;

before(async () => {
  process.env.SKEIN_LAB_DOCKERD = newerDocker();
  // Later releases of Debian lack the package.
  cadvisor = join(debianLatest("cadvisor", ["cadvisor"], "bullseye"), "usr/bin/cadvisor");
  lab = await TestLab.up("cadvisor", "10.161.40.0/24", { names: ["skein", "docker"], dockerd: ["docker"] });
});
after(() => lab[Symbol.asyncDispose]());

const sleeper = ["alpine", "sleep", "1000d"];
const start = (host: string, name: string) => lab.ok(host, "run", "-d", "--name", name, "-l", "team=a", ...sleeper);

async function startCadvisor(host: string): Promise<void> {
  await lab.try(host, "rm", "-f", "cadvisor");
  const binds = ["/:/rootfs", "/var/run:/var/run", "/sys:/sys", `${cadvisor}:/cadvisor`];
  const flags = [...binds.flatMap((bind) => ["-v", `${bind}:ro`]), "--network", "none"];
  // The socket's usual path is a link in a lab.
  const args = ["--docker_only", "--logtostderr", `--docker=unix:///var${lab.host(host).socket}`];
  const libraries = `LD_LIBRARY_PATH=/rootfs/usr/lib/${process.arch === "x64" ? "x86_64" : "aarch64"}-linux-gnu`;
  await lab.ok(host, "run", "-d", "--name", "cadvisor", "-e", libraries, ...flags, "alpine", "/cadvisor", ...args);
}

/** Waits until cAdvisor has measured a container, and returns its samples. */
const samplesOf = (host: string, name: string): Promise<string[]> =>
  eventually(`cAdvisor on ${host} reports ${name}`, async () => {
    const { stdout } = await lab.try(host, "exec", "cadvisor", "curl", "-s", "http://127.0.0.1:8080/metrics");
    const samples = stdout.split("\n").filter((line) => line.includes(`,name="${name}`));
    const wanted = [/^container_memory_usage_bytes\{.*\} [1-9]/, /^container_fs_limit_bytes\{.*\} [1-9]/];
    return wanted.every((pattern) => samples.some((line) => pattern.test(line))) && samples;
  });

/** Block I/O is reported only for a container that has caused some. */
const metricsOf = async (host: string, name: string): Promise<string[]> =>
  [...new Set((await samplesOf(host, name)).map((line) => line.replace(/\{.*/, "")))]
    .filter((metric) => !/_(reads|writes)_bytes_total$/.test(metric))
    .sort();

async function stopDaemon(signal: "SIGTERM" | "SIGKILL"): Promise<void> {
  const { daemon } = hostOf(lab.lab, "skein").state;
  assert.ok(daemon && (await terminate(daemon, signal, 60_000)));
}

test("containers and tasks have Docker's metrics, whether they start before or after cAdvisor", async () => {
  for (const host of ["skein", "docker"]) {
    await start(host, "early");
    await startCadvisor(host);
    await samplesOf(host, "early");
    await start(host, "late");
    await lab.ok(host, "swarm", "init", "--advertise-addr", lab.host(host).address);
    await lab.ok(host, "service", "create", "--name", "web", "--no-resolve-image", ...soonStable, ...sleeper);
  }
  for (const name of ["early", "late", "web.1."]) {
    assert.deepEqual(await metricsOf("skein", name), await metricsOf("docker", name), name);
  }
  assert.match(String(await samplesOf("skein", "late")), /container_label_team="a".*image="alpine"/);
  assert.match(String(await samplesOf("skein", "web.1.")), /container_label_com_docker_swarm_service_name="web"/);
  const { stderr } = await lab.try("skein", "logs", "cadvisor");
  assert.doesNotMatch(stderr, /read-write layer|failed to collect filesystem stats|Failed to update stats/);
  await lab.ok("skein", "swarm", "leave", "--force");
});

for (const signal of ["SIGTERM", "SIGKILL"] as const) {
  test(`a running cAdvisor finds new containers after the daemon's restart by ${signal}`, async () => {
    await stopDaemon(signal);
    await ensureDaemon(lab, "skein");
    await start("skein", `after-${signal}`);
    await samplesOf("skein", `after-${signal}`);
  });
}

test("Docker's data root is refused", async () => {
  const [skeind = ""] = daemonCommand(lab.host("docker"));
  const own = ["--run-dir", "/run/second", "--host", "unix:///run/second.sock"];
  const { code, stderr } = await lab.in(
    "docker",
    skeind,
    "--data-root",
    `${lab.host("docker").stateDir}/docker`,
    ...own,
  );
  assert.notEqual(code, 0);
  assert.match(stderr, /contains the data of a Docker Engine \(image\/overlay2\)/);
});
