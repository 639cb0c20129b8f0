/**
 * The engine reads a typical Docker settings file; the tests check its effect on containers, networks and `docker
 * info`. With `--docker`, Docker Engine reads the same file.
 */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { terminate } from "../../src/base/process/process.ts";
import { locateProgram } from "../../src/base/process/programs.ts";
import { startDaemon } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { runCommand } from "../../src/lab/process.ts";
import { skeinDoctor } from "../support/doctor.ts";
import { control, EngineHost, skipControl } from "../support/engine.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

const file = {
  "log-opts": { "max-size": "10k", "max-file": "2" },
  dns: ["192.0.2.53"],
  "dns-search": ["corp.example"],
  "dns-opts": ["timeout:3"],
  "default-address-pools": [{ base: "172.30.0.0/16", size: 24 }],
  "default-ulimits": { nofile: { Name: "nofile", Soft: 1000, Hard: 2000 } },
  "default-shm-size": "32M",
  bip: "172.26.0.1/24",
  mtu: 1400,
  ip: "127.0.0.1",
  labels: ["room=1"],
  "max-concurrent-downloads": 2,
  "live-restore": true,
  "userland-proxy": true,
};
let host: EngineHost;

const ok = async (...args: string[]) => {
  const { code, stdout, stderr } = await host.attempt(...args);
  assert.equal(code, 0, `docker ${args.join(" ")}: ${stderr}`);
  return stdout.trim();
};

async function restartWith(settings: object): Promise<void> {
  const { host: spec, state } = hostOf(host.lab, "host");
  const running = host.lab.state.running.host;
  assert.ok(running?.daemon && (await terminate(running.daemon, "SIGTERM", HANG_TIMEOUT_MS)));
  writeFileSync(`${spec.stateDir}/engine.json`, JSON.stringify(settings));
  host.lab.state.running.host = await startDaemon(spec, state, control ? "dockerd" : "skeind");
}

before(async () => {
  host = await EngineHost.make("settings", "10.64.0.0/24");
  await restartWith({ ...file, ...(!control && { "metrics-addr": "127.0.0.1:9323" }) });
});
after(async () => {
  await host?.[Symbol.asyncDispose]();
});

test("containers have the file's limits, DNS servers and log options", async () => {
  await ok("run", "-d", "--name", "one", "-p", "8080:80", "skein/box", "sleep", "1000");
  const [one] = JSON.parse(await ok("inspect", "one"));
  assert.deepEqual(one.HostConfig.LogConfig, { Type: "json-file", Config: file["log-opts"] });
  assert.equal(one.HostConfig.ShmSize, 32 * 1024 * 1024);
  assert.equal(one.NetworkSettings.Networks.bridge.IPAddress, "172.26.0.2");
  assert.equal(one.NetworkSettings.Ports["80/tcp"][0].HostIp, "127.0.0.1");
  const sh = (script: string) => ok("exec", "one", "sh", "-c", script);
  // Read the limits of PID 1, because Go raises the soft limit of processes that Docker execs in a container.
  assert.match(await sh("cat /proc/1/limits"), /^Max open files +1000 +2000 /m);
  const resolv = await sh("cat /etc/resolv.conf");
  for (const line of ["nameserver 192.0.2.53", "search corp.example", "options timeout:3"])
    assert.ok(resolv.includes(line));
  assert.equal(await sh("cat /sys/class/net/eth0/mtu"), "1400");
  assert.match(await sh("df -k /dev/shm"), /\s32768\s/);
});

test("build steps have the file's DNS servers", async () => {
  const dir = mkdtempSync(`${host.scratch}/context-`);
  writeFileSync(`${dir}/Dockerfile`, "FROM skein/box\nRUN cp /etc/resolv.conf /seen\n");
  const { code, stderr } = await runCommand([
    "env",
    "DOCKER_BUILDKIT=0",
    ...host.command(["build", "-t", "asked", dir]),
  ]);
  assert.equal(code, 0, stderr);
  assert.match(await ok("run", "--rm", "asked", "cat", "/seen"), /^nameserver 192\.0\.2\.53$/m);
});

test("a container's own options override the file", async () => {
  const own = ["--log-opt", "max-file=5", "--ulimit", "nofile=500", "--dns", "192.0.2.1", "--shm-size", "16m"];
  await ok("create", "--name", "two", ...own, "skein/box", "true");
  const [two] = JSON.parse(await ok("inspect", "two"));
  assert.deepEqual(two.HostConfig.LogConfig.Config, { "max-file": "5", "max-size": "10k" });
  assert.deepEqual(two.HostConfig.Ulimits, [{ Name: "nofile", Hard: 500, Soft: 500 }]);
  assert.equal(two.HostConfig.ShmSize, 16 * 1024 * 1024);
  await ok("create", "--name", "three", "--log-driver", "none", "skein/box", "true");
  const [three] = JSON.parse(await ok("inspect", "three"));
  assert.deepEqual(three.HostConfig.LogConfig, { Type: "none", Config: {} });
});

test("subnets are allocated from the file's pools; docker info has the labels", async () => {
  await ok("network", "create", "n");
  assert.equal(await ok("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "n"), "172.30.0.0/24");
  assert.equal(
    await ok("info", "-f", "{{.Labels}} {{.LoggingDriver}} {{.LiveRestoreEnabled}}"),
    "[room=1] json-file true",
  );
});

test("SIGHUP reloads the file, and changes nothing if it is invalid", skipControl, async () => {
  const path = `${host.host("host").stateDir}/engine.json`;
  const daemon = host.lab.state.running.host?.daemon;
  assert.ok(daemon);
  const since = Math.floor(Date.now() / 1000) - 1;
  writeFileSync(path, JSON.stringify({ ...file, labels: ["room=2"], debug: true, "log-opts": { "max-size": "20k" } }));
  process.kill(daemon.pid, "SIGHUP");
  await eventually(
    "the label is new",
    async () => (await ok("info", "-f", "{{.Labels}} {{.Debug}}")) === "[room=2] true",
  );
  assert.match(await ok("info", "-f", "{{.Warnings}}"), /does not apply them: metrics-addr\. Run/);
  // The CLI requests events up to the last whole second.
  await eventually("an event reports the reload", async () => {
    const events = await ok("events", "--since", String(since), "--until", "0s", "--filter", "type=daemon");
    return /daemon reload .*labels=\["room=2"\]/.test(events);
  });
  await ok("create", "--name", "four", "skein/box", "true");
  assert.equal(await ok("inspect", "-f", "{{json .HostConfig.LogConfig.Config}}", "four"), '{"max-size":"20k"}');
  writeFileSync(path, '{"labels":["room=3"],"lable":1}');
  process.kill(daemon.pid, "SIGHUP");
  const log = () => readFileSync(host.host("host").logFile, "utf8");
  await eventually("the log says why", async () => /failed to reload settings.*unknown setting .*lable/.test(log()));
  assert.equal(await ok("info", "-f", "{{.Labels}}"), "[room=2]");
});

test("metrics are served only locally, and reflect the engine's activity", skipControl, async () => {
  const { stdout } = await host.in("host", "curl", "-s", "http://127.0.0.1:9323/metrics");
  const value = (name: string) =>
    Number(
      stdout
        .split("\n")
        .find((line) => line.startsWith(`${name} `))
        ?.split(" ")
        .at(-1),
    );
  assert.equal(value('engine_daemon_container_states_containers{state="running"}'), 1);
  assert.ok(value('engine_daemon_container_actions_seconds_count{action="create"}') >= 4);
  assert.ok(value("engine_daemon_events_total") > 5);
  const outside = await host.in("host", "curl", "-s", "-m", "3", `http://${host.address}:9323/metrics`);
  assert.equal(outside.code, 7, "nothing listens on the host's other addresses");
});

test("a new address of the default bridge takes effect when no container is attached", skipControl, async () => {
  await restartWith({ ...file, bip: "172.27.0.1/24" });
  assert.match(await ok("network", "inspect", "bridge"), /172\.26\.0\.0\/24/, "a container is on it");
  assert.match(await ok("info", "-f", "{{.Warnings}}"), /instead of 172\.27\.0\.1\/24, .* use it: one\. Stop/);
  await ok("restart", "-t", "0", "one");
  assert.match(await ok("exec", "one", "ip", "route"), /default via 172\.27\.0\.1 /);
  assert.doesNotMatch(await ok("info", "-f", "{{.Warnings}}"), /default bridge/);
  // This container was created before the move.
  await ok("start", "-a", "two");
  await ok("rm", "-f", "one");
  await restartWith({ ...file, bip: "172.27.0.1/24", icc: false });
  assert.match(
    await ok("network", "inspect", "bridge"),
    /172\.27\.0\.0\/24[\s\S]*"com.docker.network.bridge.enable_icc": "false"/,
  );
  assert.match(await ok("run", "--rm", "skein/box", "ip", "addr"), /inet 172\.27\.0\.2\/24/);
});

test(
  "host-gateway has both addresses of the default bridge, unless the container disables IPv6",
  skipControl,
  async () => {
    await restartWith({ ...file, ipv6: true, "fixed-cidr-v6": "fd64::/64" });
    const entries = (...flags: string[]) =>
      ok("run", "--rm", "--add-host", "gw:host-gateway", ...flags, "skein/box", "grep", "gw$", "/etc/hosts");
    assert.equal(await entries(), "172.26.0.1\tgw\nfd64::1\tgw");
    assert.equal(await entries("--sysctl", "net.ipv6.conf.all.disable_ipv6=1"), "172.26.0.1\tgw");
  },
);

test(
  "the doctor names a container whose mounts lost their flags under crun, and a restart restores them",
  skipControl,
  async () => {
    // As a named program, the bundled crun runs containers as it did in 0.7.0.
    await restartWith({ ...file, runtimes: { crun: { path: locateProgram("crun") } } });
    await ok("volume", "create", "-o", "type=none", "-o", "o=bind,ro", "-o", `device=${host.scratch}`, "readable");
    await ok("volume", "create", "-o", "type=tmpfs", "-o", "o=noexec", "-o", "device=tmpfs", "inert");
    const run = (name: string, ...mounts: string[]) =>
      ok(
        "run",
        "-d",
        "--name",
        name,
        "--runtime",
        "crun",
        "--network",
        "none",
        ...mounts,
        "skein/box",
        "sleep",
        "1000",
      );
    await run("exposed", "-v", "readable:/readable", "-v", "inert:/inert");
    await run("intact", "-v", "readable:/readable:ro", "-v", "plain:/plain");
    await restartWith(file);
    const findings = async () => (await skeinDoctor(host, "host")).stdout.replace(/\s+/g, " ");
    const before = await findings();
    assert.match(before, /container exposed runs without .*`docker restart exposed`/);
    for (const loss of ["ro at /readable", "noexec at /inert"]) assert.ok(before.includes(loss), before);
    assert.doesNotMatch(before, /container intact/);
    await ok("restart", "-t", "0", "exposed");
    assert.match(await ok("exec", "exposed", "cat", "/proc/mounts"), / \/readable \S+ ro,/);
    assert.equal(await ok("inspect", "-f", "{{.HostConfig.Runtime}}", "exposed"), "runc");
    assert.doesNotMatch(await findings(), /runs without/);
    const { stderr } = await host.attempt("create", "--runtime", "crun", "skein/box", "true");
    assert.match(stderr, /crun before 1\.32 .* runs on runc/);
  },
);
