/** Docker's settings and the additions to its unit are converted, or reported with a remedy that works. */
import assert from "node:assert/strict";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { daemonConfigOf, dockerInstallation } from "../../../src/takeover/engines/discovery.ts";
import { planUnit } from "../../../src/takeover/engines/unit.ts";
import { dockerSettings, planSettings } from "../../../src/takeover/settings.ts";
import { planImport } from "../../../src/takeover/units.ts";

function host(t: TestContext, own = "{}") {
  const dir = mkdtempDisposableSync(join(tmpdir(), "skein-takeover-"));
  t.after(() => dir.remove());
  const [configFile, daemonJson] = [join(dir.path, "skeind.json"), join(dir.path, "daemon.json")];
  writeFileSync(configFile, own);
  const plan = (file: object, ...flags: string[]) => {
    writeFileSync(daemonJson, JSON.stringify(file));
    const docker = dockerSettings({
      command: ["dockerd", "--config-file", daemonJson, ...flags],
      env: [],
      isUnit: true,
    });
    return planSettings(docker, { flags: ["--config-file", configFile], configFile, dataRoot: dir.path, isUnit: true });
  };
  return { configFile, daemonJson, plan };
}

test("Skein's file names daemon.json, and gets dockerd's flags and sockets, but not its directories", (t) => {
  const { configFile, daemonJson, plan } = host(t, '{"mtu":1400}');
  const file = { "data-root": "/docker", mtu: 9000, "log-opts": { "max-size": "1m" }, proxies: { "no-proxy": "a" } };
  const flags = ["-H", "fd://", "-H", "tcp://127.0.0.1:2376", "--tlsverify", "--containerd=/c.sock", "--label=a=b"];
  const { change, config, findings } = plan(file, ...flags);
  assert.deepEqual(JSON.parse(change?.after ?? ""), {
    mtu: 1400,
    "docker-config": daemonJson,
    tlsverify: true,
    label: ["a=b"],
    hosts: ["unix:///run/skein/docker.sock", "tcp://127.0.0.1:2376"],
  });
  assert.deepEqual([config.labels, config.containerd, findings], [["a=b"], undefined, []]);
  assert.equal(readFileSync(configFile, "utf8"), '{"mtu":1400}');
  assert.deepEqual(plan({ features: { "containerd-snapshotter": true } }).added, ["features"]);
  assert.deepEqual(JSON.parse(plan({}, "-H", "fd://").change?.after ?? ""), { "docker-config": daemonJson, mtu: 1400 });
});

test("daemon.json is copied if Skein's file declines to import it", (t) => {
  const { change } = host(t, '{"docker-config":""}').plan({ mtu: 1400 });
  assert.deepEqual(JSON.parse(change?.after ?? ""), { "docker-config": "", mtu: 1400 });
});

test("a host whose takeover copied daemon.json loses only the unchanged copies, and sees what that changes", (t) => {
  const copied = { labels: ["a=1"], mtu: 1400, icc: false, dns: ["192.0.2.1"], group: "staff", debug: true };
  const { configFile, daemonJson } = host(t, JSON.stringify({ ...copied, mtu: 1300 }));
  const docker = dockerInstallation({ command: ["dockerd", "--config-file", daemonJson, "--dns=192.0.2.1"] }, "");
  const journal = { docker, settings: { before: '{"debug":true}', after: JSON.stringify(copied) } };
  const plan = (file: object) => {
    writeFileSync(daemonJson, JSON.stringify(file));
    return planImport({ flags: ["--config-file", configFile], configFile, isUnit: true }, journal);
  };
  const { change, removed, differences } = plan({ labels: ["a=2"], mtu: 1400, "http-proxy": "http://me:secret@proxy" });
  assert.deepEqual(removed, ["labels", "icc"]);
  assert.deepEqual(Object.keys(JSON.parse(change?.after ?? "")), ["docker-config", "mtu", "dns", "group", "debug"]);
  assert.deepEqual(differences, [
    "label: a=1 -> a=2",
    "icc: false -> (not set)",
    "http-proxy: (not set) -> http://xxxxx:xxxxx@proxy",
  ]);
  assert.throws(() => plan({ iptables: false }), /iptables "false" is not supported/);
});

test("the defaults of Docker 20.10 to 29 are no obstacle, and its newer settings are honoured", (t) => {
  const file = {
    "live-restore": false,
    "firewall-backend": "iptables",
    ip6tables: false,
    "min-api-version": "1.24",
    "bridge-accept-fwmark": "",
    "nri-opts": { enable: false, "plugin-path": "/nri" },
    graph: "/docker",
    features: { buildkit: false, "time-namespaces": true },
    "containerd-namespace": "moby",
    "default-stop-timeout": 0,
    builder: { entitlements: { "network-host": true }, history: { MaxEntries: 5 } },
    runtimes: { sandbox: { path: "sh", runtimeArgs: ["--platform=kvm"] } },
  };
  const { config, findings } = host(t).plan(file, "--oom-score-adjust", "-900");
  assert.deepEqual(findings, []);
  assert.equal(config.containers.stopTimeout, 0);
  assert.deepEqual(config.ociRuntimes.find(({ name }) => name === "sandbox")?.args, ["--platform=kvm"]);
});

test("all refused settings are reported at once, and following their remedies ends the refusals", (t) => {
  const { configFile, plan } = host(t);
  const file = {
    iptables: false,
    "storage-driver": "zfs",
    "nri-opts": { enable: true },
    "log-driver": "splunk",
    dns: ["nonsense"],
    hosts: ["tcp://127.0.0.1:2375"],
    runtimes: { kata: { runtimeType: "io.containerd.kata.v2" } },
    builder: { gc: { policy: [{ all: true }] } },
    "network-diagnostic-port": 2000,
    "default-runtime": "missing",
  };
  const { findings, added } = plan({ ...file, mtu: 1400 });
  assert.deepEqual(added, ["mtu"]);
  const lines = findings.map(({ remedy }) => /set (".*) in /.exec(remedy)?.[1]);
  writeFileSync(configFile, `{${lines.join()}}`);
  assert.deepEqual(Object.keys(JSON.parse(readFileSync(configFile, "utf8"))).sort(), Object.keys(file).sort());
  const { findings: left, change } = plan(file);
  assert.deepEqual(left, []);
  writeFileSync(configFile, change?.after ?? "");
  assert.ok(daemonConfigOf(["--config-file", configFile]).fromDocker, "skeind starts with both files");
});

test("an unknown setting needs consent unless it has its zero value, and skeind then starts", (t) => {
  const { configFile, daemonJson, plan } = host(t, '{"docker-config-ignore":["earlier"]}');
  const unset = { off: false, none: null, "apparmor-profile": "", extensions: { enable: [] } };
  const nested = { builder: { gc: { enabled: true, later: 0 } }, features: { cdi: true, asked: true, other: false } };
  const file = { ...unset, ...nested, earlier: 1, "of-docker-30": { enable: ["a"] }, mtu: 1400 };
  const flags = ["--first", "--second=1", "--third", "x", "--no=false", "--empty=", "--feature=flagged"];
  const { findings, change } = plan(file, ...flags);
  assert.deepEqual(
    findings.map(({ verdict, problem }) => `${verdict} ${/know (.*),/.exec(problem)?.[1]}`),
    ["--first", "--second", "--third", "of-docker-30", "the feature asked", "the feature flagged"].map(
      (name) => `confirm ${name}`,
    ),
  );
  writeFileSync(configFile, change?.after ?? "");
  assert.ok(daemonConfigOf(["--config-file", configFile]).fromDocker?.taken.includes("mtu"));
  writeFileSync(daemonJson, JSON.stringify({ ...file, mut: 1400 }));
  assert.throws(() => daemonConfigOf(["--config-file", configFile]), /unknown setting "mut"/);
});

test("ordering, mounts and limits of Docker's unit carry over, and the rest is reported", () => {
  const docker: Record<string, string[]> = {
    After: [
      "basic.target",
      "docker.socket",
      "containerd.service",
      String.raw`"mnt-my\\x2dnfs.mount"`,
      "wg-quick@wg0.service",
    ],
    Requires: ["docker.socket", "system.slice"],
    RequiresMountsFor: ["/mnt/my-nfs"],
  };
  const text = `[Unit]
RequiresMountsFor=/mnt/my-nfs
ConditionPathIsMountPoint=/data
[Service]
# MemoryMax=1G
LimitMEMLOCK=\\
  infinity
Environment="HTTP_PROXY=http://proxy" NO_PROXY=a
Environment=DOCKER_TMPDIR=/big
ExecStart=
ExecStart=/usr/bin/dockerd
ExecStartPre=/usr/local/bin/unlock-disk
`;
  const files = [
    { path: "docker.service.d/a.conf", text },
    { path: "docker.socket.d/b.conf", text: "[Socket]\nListenStream=2375\n" },
  ];
  const skein = (property: string) => (property === "After" ? ["basic.target"] : []);
  const plan = planUnit({ docker: (property) => docker[property] ?? [], skein, files });
  assert.deepEqual(plan.text.trim().split("\n").slice(1), [
    ...["[Unit]", String.raw`After=mnt-my\x2dnfs.mount wg-quick@wg0.service`, "RequiresMountsFor=/mnt/my-nfs"],
    ...["ConditionPathIsMountPoint=/data", "[Service]", "LimitMEMLOCK=infinity"],
  ]);
  assert.deepEqual(
    plan.findings.map(({ verdict, problem }) => `${verdict} ${problem.split(" ")[2]}`),
    ["warn Environment", "confirm ExecStartPre", "warn ListenStream"],
  );
  assert.deepEqual(planUnit({ docker: skein, skein, files: [] }), { text: "", findings: [] });
});
