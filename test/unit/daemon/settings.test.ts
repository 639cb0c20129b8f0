/** Flags and configuration files: Docker's keys and formats, encodings, errors, and the reference page. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { cgroupsFrom } from "../../../src/daemon/cgroups.ts";
import { decodeConfigText, fromFile } from "../../../src/daemon/config-file.ts";
import { fixedSettings } from "../../../src/daemon/docker-settings.ts";
import { dockerSetupProblems, ignoredKeys } from "../../../src/daemon/docker-setup-problems.ts";
import { reload } from "../../../src/daemon/reload.ts";
import { type DaemonConfig, helpText, readSettings } from "../../../src/daemon/settings.ts";
import { type Setting, settings } from "../../../src/daemon/settings-table.ts";
import { runtimeWrapper } from "../../../src/runtime/oci-wrapper.ts";
import { flags } from "../../support/flags.ts";

const root = fileURLToPath(new URL("../../..", import.meta.url));
const dir = mkdtempSync(join(tmpdir(), "skein-settings-"));
after(() => rmSync(dir, { recursive: true }));

function file(name: string, content: object | Uint8Array | string): string {
  const path = join(dir, name);
  writeFileSync(path, typeof content === "string" || content instanceof Uint8Array ? content : JSON.stringify(content));
  return path;
}

function configOf(...argv: string[]): DaemonConfig {
  const read = readSettings(argv.includes("--config-file") ? argv : ["--config-file", "/dev/null", ...argv], {});
  assert.ok("config" in read);
  return read.config;
}

const withFile = (content: object): DaemonConfig => configOf("--config-file", file("skeind.json", content));

/** All keys that Docker Engine 20.10 to 29 have in their sources, those included that 28 only knows to refuse. */
const dockerKeys = `
  allow-direct-routing allow-nondistributable-artifacts api-cors-header authorization-plugins bip bip6 bridge builder
  cdi-spec-dirs cgroup-parent cluster-advertise cluster-store cluster-store-opts containerd containerd-namespace containerd-plugin-namespace cpu-rt-period cpu-rt-runtime cri-containerd
  data-root debug default-address-pools default-cgroupns-mode default-gateway default-gateway-v6 default-init
  default-ipc-mode default-network-opts default-runtime default-shm-size default-ulimits dns dns-opts dns-search exec-opts
  exec-root experimental features fixed-cidr fixed-cidr-v6 group host-gateway-ip host-gateway-ips hosts http-proxy
  https-proxy icc init init-path insecure-registries ip ip-forward ip-forward-no-drop ip-masq ip6tables iptables ipv6 labels
  live-restore log-driver log-format log-level log-opts max-concurrent-downloads max-concurrent-uploads
  max-download-attempts metrics-addr mtu network-control-plane-mtu network-diagnostic-port no-new-privileges no-proxy oom-score-adjust
  node-generic-resources pidfile raw-logs registry-mirrors resolv-conf rootless runtimes seccomp-profile selinux-enabled
  shutdown-timeout storage-driver storage-opts swarm-default-advertise-addr swarm-raft-election-tick
  bridge-accept-fwmark default-stop-timeout deprecated-key-path firewall-backend graph min-api-version nri-opts
  swarm-raft-heartbeat-tick tls tlscacert tlscert tlskey tlsverify userland-proxy userland-proxy-path userns-remap
`;

test("each key of Docker's daemon.json is applied, or refused with a reason", () => {
  const known = new Set([...settings, ...fixedSettings].flatMap(({ name, alias }) => [name, alias]));
  const missing = dockerKeys
    .trim()
    .split(/\s+/)
    .filter((key) => !known.has(key));
  assert.deepEqual(missing, []);
  for (const { name, alias, kind, accepted: taken, why } of fixedSettings) {
    assert.ok(why.length > 10, name);
    for (const key of [name, ...(alias ? [alias] : [])]) {
      const wrong = { switch: taken[0] !== "true", number: 7, text: "x", list: ["x"], map: { x: "y" }, size: "1" }[
        kind
      ];
      if (taken.includes("*") || (kind === "switch" && taken.length === 2)) continue;
      assert.throws(() => withFile({ [key]: wrong }), new RegExp(`${name} .* is not supported: `), key);
    }
  }
});

test("values in Docker's JSON formats", () => {
  const config = withFile({
    "log-driver": "local",
    "log-opts": { "max-size": "10m", "max-file": "3" },
    "default-address-pools": [{ base: "172.30.0.0/16", size: 24 }],
    "default-ulimits": { nofile: { Name: "nofile", Soft: 1024, Hard: 4096 } },
    "default-network-opts": { bridge: { "com.docker.network.driver.mtu": "1400" } },
    "default-shm-size": "128M",
    "host-gateway-ips": ["192.0.2.1", "2001:db8::1"],
    proxies: { "https-proxy": "http://user:secret@proxy.example:3128", "no-proxy": ".example" },
    builder: { gc: { enabled: true, defaultKeepStorage: "20GB" } },
    dns: ["192.0.2.53"],
    labels: null,
    mtu: 1400,
    icc: false,
    bip: "172.26.0.1/16",
    "fixed-cidr": "172.26.3.0/24",
    "metrics-addr": "127.0.0.1:9323",
    "max-concurrent-downloads": 10,
  });
  const { containers, bridge } = config;
  assert.deepEqual(containers.log, { Type: "local", Config: { "max-size": "10m", "max-file": "3" } });
  assert.deepEqual(config.addressPools, [{ base: "172.30.0.0/16", size: 24 }]);
  assert.deepEqual(containers.ulimits, [{ Name: "nofile", Soft: 1024, Hard: 4096 }]);
  assert.deepEqual(containers.networkOptions, { bridge: { "com.docker.network.driver.mtu": "1400" } });
  assert.equal(containers.shmSize, 128 * 1024 * 1024);
  assert.deepEqual(config.hostGateway, ["192.0.2.1", "2001:db8::1"]);
  assert.deepEqual(config.live.proxies, {
    http: "",
    https: "http://user:secret@proxy.example:3128/",
    none: ".example",
  });
  assert.deepEqual(config.buildCache, { cleared: true, keepBytes: 20 * 1024 ** 3 });
  assert.deepEqual(containers.dns.servers, ["192.0.2.53"]);
  assert.deepEqual(bridge.pools, [{ subnet: "172.26.0.0/16", gateway: "172.26.0.1", ipRange: "172.26.3.0/24" }]);
  assert.equal(bridge.options["com.docker.network.driver.mtu"], "1400");
  assert.equal(bridge.options["com.docker.network.bridge.enable_icc"], "false");
  assert.deepEqual(config.metrics, { host: "127.0.0.1", port: 9323 });
  assert.deepEqual(config.transfers, { downloads: 10, uploads: 5, attempts: 5 });
});

test("Docker's explicit defaults are accepted", () => {
  const config = withFile({
    "data-root": "",
    "exec-root": "",
    pidfile: "",
    "cgroup-parent": "",
    "log-level": "",
    "default-runtime": "",
    hosts: [],
    labels: [],
    "storage-opts": [],
    "authorization-plugins": [],
    "default-network-opts": {},
    mtu: 0,
    bip: "",
    bridge: "",
    "fixed-cidr": "",
    "host-gateway-ip": "",
    "seccomp-profile": "",
    "userns-remap": "",
    "storage-driver": "",
    "swarm-default-advertise-addr": "",
    "init-path": "docker-init",
    containerd: "",
    tls: true,
    tlsverify: true,
    tlscacert: "",
    tlscert: "",
    tlskey: "",
    "userland-proxy-path": "/usr/bin/x",
  });
  const plain = configOf();
  const startValues = { ...plain.startValues, tlsverify: "true", "init-path": "docker-init" };
  assert.deepEqual(config, { ...plain, startValues });
  assert.deepEqual(
    withFile({ hosts: ["tcp://:2376"], tls: true, tlsverify: true, tlscacert: "" }).endpoints,
    configOf("-H", "tcp://:2376", "--tlsverify").endpoints,
  );
  assert.throws(() => withFile({ tls: true }), /tls "true" is not supported: .*--tlsverify/);
});

test("a short flag may have its value after an equals sign", () => {
  assert.deepEqual(configOf("-H=unix:///run/a.sock").endpoints, configOf("-H", "unix:///run/a.sock").endpoints);
});

test("runtimes as their installers write them", () => {
  const program = file("runtime", "#!/bin/sh\n");
  chmodSync(program, 0o755);
  const runtimes = {
    nvidia: { args: [], path: program },
    mine: { runtimeType: "io.containerd.runc.v2", options: { BinaryName: program } },
    shell: { path: "sh" },
  };
  const { ociRuntimes } = withFile({ runtimes, "default-runtime": "nvidia" });
  assert.deepEqual(ociRuntimes[0], { name: "nvidia", path: program });
  assert.equal(ociRuntimes.find(({ name }) => name === "mine")?.path, program);
  assert.match(ociRuntimes.find(({ name }) => name === "shell")?.path ?? "", /^\/.*\/sh$/);
  assert.throws(() => withFile({ runtimes: { nvidia: { args: ["-v"], path: program } } }), /nvidia cannot have args/);
  const echo = withFile({ runtimes: { echo: { path: "echo", runtimeArgs: ["--root", "it's $HOME"] } } }).ociRuntimes.at(
    -1,
  );
  const called = runtimeWrapper(join(program, "..", "oci"), false, "")(echo ?? assert.fail());
  assert.equal(execFileSync(called.path, ["create"], { encoding: "utf8" }), "--root it's $HOME create\n");
});

test("flags as dockerd takes them", () => {
  const config = configOf(
    "--log-opt",
    "max-size=1m",
    "--log-opt=max-file=2",
    "--icc=false",
    "--debug=true",
    "--storage-driver=overlay2",
  );
  assert.deepEqual(config.containers.log, { Type: "json-file", Config: { "max-size": "1m", "max-file": "2" } });
  assert.equal(config.bridge.options["com.docker.network.bridge.enable_icc"], "false");
  assert.equal(config.live.logLevel, "debug");
  assert.equal(configOf("--debug", "--debug=false").live.logLevel, "info");
  assert.throws(() => configOf("--debug=maybe"), /true or false/);
  assert.deepEqual(configOf("--metrics-addr", ":9323").metrics, { host: "127.0.0.1", port: 9323 });
  assert.deepEqual(configOf("--metrics-addr", "0.0.0.0:9323").metrics, { host: "0.0.0.0", port: 9323 });
});

test("all errors in a file are reported together", () => {
  const wrong = (content: object, words: RegExp) => assert.throws(() => withFile(content), words);
  wrong(
    { lable: [], "log-opts": { "max-file": 3 }, mtu: 1.5 },
    /unknown setting "lable"\n.*log-opts max-file must be a string: "3"\n.*mtu must be a whole number/,
  );
  wrong({ "log-opts": { "max-sise": "1m" } }, /unknown log opt 'max-sise' for json-file log driver/);
  wrong({ hosts: ["fd://"] }, /--host fd:\/\/: .*specify the socket path, such as unix:\/\/\/run\/docker\.sock/);
  wrong({ dns: ["resolver"] }, /--dns: "resolver" is not an IP address/);
  wrong({ "storage-driver": "zfs", iptables: false }, /storage-driver .*zfs.*\niptables "false" is not supported/);
  wrong({ "default-ulimits": { nofile: { Name: "nofile", Soft: 9, Hard: 1 } } }, /soft limit must be less/);
  wrong({ runtimes: { kata: { runtimeType: "io.containerd.kata.v2" } } }, /kata cannot have runtimeType/);
  wrong({ runtimes: { mine: { path: "/nowhere/runc" } } }, /\/nowhere\/runc is not a program/);
  wrong({ "fixed-cidr-v6": "fd00::/64" }, /needs --ipv6/);
  wrong({ "https-proxy": "socks5://u:secret@p" }, /not socks5:\/\/xxxxx:xxxxx@p$/);
});

test("Docker's file has lower precedence, and its sockets and directories are ignored", () => {
  const theirs = file("daemon.json", {
    "data-root": "/srv/docker",
    hosts: ["fd://"],
    tls: true,
    "containerd-namespace": "moby",
    "log-opts": { "max-size": "10m" },
    "storage-driver": "zfs",
    dns: ["192.0.2.1"],
  });
  const ours = file("ours.json", { "docker-config": theirs, dns: ["192.0.2.2"], "storage-driver": "" });
  const config = configOf("--config-file", ours);
  assert.equal(config.dataRoot, "/var/lib/skein");
  assert.deepEqual(config.containers.dns.servers, ["192.0.2.2"]);
  assert.deepEqual(config.containers.log.Config, { "max-size": "10m" });
  assert.deepEqual(config.fromDocker, {
    path: theirs,
    taken: ["log-opt"],
    left: ["data-root", "host", "tls", "containerd-namespace"],
    overridden: ["storage-driver", "dns"],
  });
  assert.deepEqual(
    dockerSetupProblems(config).map(({ code, text }) => `${code}:${text.split(":")[1]}`),
    [
      "docker-setting-excluded: data-root, host, tls, containerd-namespace",
      "docker-setting-overridden: storage-driver, dns",
    ],
  );
  assert.throws(() => configOf("--docker-config", theirs), /zfs.*\nSet it in skeind.json to override/);
  assert.throws(() => configOf("--docker-config", join(dir, "none.json")), /no such file/);
});

test("a drop-in's settings for dockerd are ignored, unless Skein's unit repeats them", () => {
  const text = "[Service]\nEnvironment=A=b\nExecStart=\nExecStartPost=true\nLimitNOFILE=9\nLimitCORE=0\n";
  assert.deepEqual(ignoredKeys(text, "[Service]\nLimitNOFILE=9\nLimitCORE=1\n"), ["Environment", "LimitCORE"]);
  const mount = "[Unit]\nRequiresMountsFor=/srv\nConditionPathIsMountPoint=/srv\n";
  assert.deepEqual(ignoredKeys(mount, ""), ["ConditionPathIsMountPoint"]);
});

test("a bare unix:// is the default socket of both clients", () => {
  const paths = ["/run/skein/docker.sock", "/run/docker.sock"];
  assert.deepEqual(
    configOf("-H", "unix://", "-H", "unix:///run/docker.sock").endpoints,
    paths.map((path) => ({ kind: "unix", path })),
  );
});

test("network-control-plane-mtu has Docker's default and minimum", () => {
  const mtuOf = (given: unknown) => withFile({ "network-control-plane-mtu": given }).controlPlaneMtu;
  assert.deepEqual([0, 100, 1350].map(mtuOf), [1500, 500, 1350]);
  assert.throws(() => mtuOf("big"), /network-control-plane-mtu must be a whole number/);
});

test("the cgroup driver is cgroupfs, or systemd if that is the init system", () => {
  const cgroups = (hasSystemd: boolean, parent: string, ...options: string[]) =>
    cgroupsFrom(
      () => parent,
      () => options,
      () => hasSystemd,
    );
  const [cgroupfs, systemd] = ["native.cgroupdriver=cgroupfs", "native.cgroupdriver=systemd"];
  assert.deepEqual(cgroups(true, ""), { driver: "cgroupfs", parent: "/skein" });
  assert.deepEqual(cgroups(false, "/mine", cgroupfs), { driver: "cgroupfs", parent: "/mine" });
  assert.deepEqual(cgroups(true, "", systemd), { driver: "systemd", parent: "system.slice" });
  assert.deepEqual(cgroups(true, "apps.slice", cgroupfs, systemd), { driver: "systemd", parent: "apps.slice" });
  assert.throws(() => cgroups(false, "", systemd), /systemd is not the init of this host/);
  assert.throws(() => cgroups(true, "/mine", systemd), /should be a valid slice named as "xxx.slice"/);
  assert.throws(() => cgroups(true, "", "native.cgroupdriver=none"), /cgroupfs or systemd, not "none"/);
  assert.throws(() => cgroups(true, "", "isolation=process"), /not isolation=process/);
});

test("a file is read by its byte order mark, and other encodings are refused", () => {
  const text = '{"labels":["room=Küche"]}';
  const utf16 = Buffer.from(text, "utf16le");
  const swapped = Buffer.from(utf16).swap16();
  const read = (bytes: Uint8Array) => fromFile(decodeConfigText(bytes, "f"), "f").get("label");
  for (const bytes of [
    Buffer.from(text),
    Buffer.concat([Buffer.from([0xef, 0xbb, 0xbf]), Buffer.from(text)]),
    Buffer.concat([Buffer.from([0xff, 0xfe]), utf16]),
    Buffer.concat([Buffer.from([0xfe, 0xff]), swapped]),
  ]) {
    assert.deepEqual(read(bytes), ["room=Küche"]);
  }
  for (const bytes of [Buffer.from(text, "latin1"), utf16, swapped])
    assert.throws(() => read(bytes), /save the file as UTF-8/);
  assert.deepEqual([...fromFile(decodeConfigText(Buffer.from("\n"), "f"), "f")], []);
});

test("a reload changes only the reloadable settings", () => {
  const running = withFile({ labels: ["a=1"], "log-opts": { "max-size": "1m" }, bip: "172.26.0.1/16" });
  const { containers, labels, registries, nodeLabels } = running;
  reload(running, withFile({ labels: ["b=2", "c=3"], "registry-mirrors": ["https://m.example"], debug: true }));
  assert.deepEqual(containers.log, { Type: "json-file", Config: {} });
  assert.deepEqual(labels, ["b=2", "c=3"]);
  assert.deepEqual(nodeLabels, { b: "2", c: "3" });
  assert.deepEqual(registries.mirrors, ["https://m.example/"]);
  assert.equal(running.live.logLevel, "debug");
  assert.equal(running.bridge.pools.length, 1);
  assert.deepEqual(running.awaitingRestart, ["bip"]);
  reload(running, withFile({ bip: "172.26.0.1/16", mtu: 1500, ipv6: false }));
  assert.deepEqual(running.awaitingRestart, [], "a default that is spelt out is no change");
});

test("CDI directories have Docker's keys and defaults, and device names are checked", () => {
  const dirs = (content: object) => withFile(content).containers.cdiSpecDirs;
  assert.deepEqual(dirs({ features: { cdi: true, buildkit: true } }), ["/etc/cdi", "/var/run/cdi"]);
  assert.deepEqual(dirs({ "cdi-spec-dirs": ["/opt/cdi"] }), ["/opt/cdi"]);
  assert.deepEqual(configOf("--feature", "cdi").containers.cdiSpecDirs, ["/etc/cdi", "/var/run/cdi"]);
  assert.deepEqual([dirs({ "cdi-spec-dirs": [] }), dirs({ features: { cdi: false } })], [[], []]);
  assert.throws(() => dirs({ "cdi-spec-dirs": ["cdi"] }), /must be an absolute path/);
  assert.throws(() => configOf("--allow-device", "/dev/../etc"), /--allow-device must be a path below \/dev/);
  const { genericResources } = configOf("--node-generic-resource", "gpu=nvidia.com/gpu=0");
  assert.deepEqual(genericResources, [{ kind: "gpu", value: "nvidia.com/gpu=0" }]);
});

/** The tables of docs/reference/settings.md. */
function tables(): [string, string] {
  const json: Record<Setting["kind"], string> = {
    text: "string",
    list: "list of strings",
    switch: "true or false",
    number: "number",
    map: "object",
    size: "string or number",
  };
  const rows = settings.map(({ name, short, kind, value, fallback, alias, flagOnly, reloads, help }) => {
    const flag = [short && `\`-${short}\``, `\`--${name}\``, alias && `\`--${alias}\``].filter(Boolean).join(", ");
    const given = value.replaceAll("|", "\\|");
    const key = flagOnly
      ? "—"
      : `\`${(kind === "list" || kind === "map") && alias ? alias : name}\`: ${json[kind]}${reloads ? " ↻" : ""}`;
    return `| ${flag}${given ? ` ${given}` : ""} | ${key} | ${fallback ?? ""} | ${help.replace("; may be repeated", "")} |`;
  });
  const alike = Map.groupBy(fixedSettings, ({ accepted, why }) => {
    const words = accepted.map((text) => (text === "*" ? "any" : text === "" ? "empty" : `\`${text}\``)).join(", ");
    return `${words || "none"} | ${why}`;
  });
  const fixed = [...alike].map(([cells, group]) => {
    const keys = group.map(({ name, alias, kind }) => (kind === "list" || kind === "map" ? (alias ?? name) : name));
    return `| \`${keys.join("`, `")}\` | ${cells} |`;
  });
  return [
    ["| Flag | Key in the file | Default | Description |", "|---|---|---|---|", ...rows].join("\n"),
    ["| Setting | Accepted values | Reason |", "|---|---|---|", ...fixed].join("\n"),
  ];
}

test("docs/reference/settings.md has every setting; --update regenerates its tables", () => {
  const path = join(root, "docs/reference/settings.md");
  const text = readFileSync(path, "utf8");
  const wanted = tables().reduce((page, table) => {
    const head = table.split("\n", 1)[0] ?? "";
    return page
      .split("\n\n")
      .map((part) => (part.startsWith(head) ? table : part))
      .join("\n\n");
  }, text);
  for (const table of tables()) assert.ok(wanted.includes(table), "each table has its place");
  if (flags.update) writeFileSync(path, wanted);
  assert.equal(readFileSync(path, "utf8"), wanted);
});

test("every setting appears in --help and is read from the file under each of its names", () => {
  const help = helpText();
  for (const { name, kind, flagOnly, alias, short, texts } of settings) {
    assert.match(help, new RegExp(`--${name}\\b`));
    if (short) assert.match(help, new RegExp(`-${short}, --${name}\\b`));
    for (const key of [name, ...(alias ? [alias] : [])]) {
      const value = { switch: true, list: ["x"], text: "x", size: "1", number: 1, map: texts ? ["a=b"] : { a: "b" } }[
        kind
      ];
      const text = JSON.stringify({ [key]: value });
      if (flagOnly) assert.throws(() => fromFile(text, "f"), /unknown setting/);
      else assert.deepEqual([...fromFile(text, "f").keys()], [name]);
    }
  }
  assert.deepEqual(readSettings(["--help"]), { print: "help" });
  assert.deepEqual(readSettings(["-v"]), { print: "version" });
});
