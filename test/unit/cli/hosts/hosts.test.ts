import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { fileNames } from "../../../../packaging/formats.ts";
import { chooseLayout } from "../../../../src/cli/hosts/addresses.ts";
import { expiredBackups } from "../../../../src/cli/hosts/backup.ts";
import {
  bridgeProblems,
  clockProblems,
  freeOverlayPool,
  hostObstacle,
  nameProblems,
} from "../../../../src/cli/hosts/checks.ts";
import { chooseDefaultEncryption, wireguardProblems } from "../../../../src/cli/hosts/encryption.ts";
import { parseSurvey, type SurveyedHost } from "../../../../src/cli/hosts/facts.ts";
import { settledReport } from "../../../../src/cli/hosts/final-check.ts";
import { forgetLogin, readLogins, rememberLogin } from "../../../../src/cli/hosts/logins.ts";
import { packagesFor } from "../../../../src/cli/hosts/packages.ts";
import { planHosts, setupPlanText } from "../../../../src/cli/hosts/plan.ts";
import { quorumProblems, rotationObstacle } from "../../../../src/cli/hosts/removal-plan.ts";
import { parseLogin } from "../../../../src/cli/hosts/session.ts";
import { outdatedNodeProblems } from "../../../../src/cli/hosts/swarm.ts";
import { inUpgradeOrder } from "../../../../src/cli/hosts/in-turn.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-hosts-test-"));
after(() => rmSync(scratch, { recursive: true }));

/** The first line with a key counts. */
const hostOf = (name: string, lines = "", more = {}) =>
  ({
    ...parseSurvey(`${lines}\nname ${name}\nsystem Linux\ncpu x86_64 64\nglibc 2.36\nformat deb`),
    session: { login: `admin@${name}.example.com:2222`, user: "admin" },
    ...more,
  }) as SurveyedHost;
const memberOf = (name: string) =>
  hostOf(name, "running\ngroups admin docker", { engine: { state: "active", nodeId: name, address: "10.0.0.1" } });
const swarmOf = (pendingManagers: string[] = []) =>
  ({
    nodes: [
      { id: "a", name: "a", isManager: true, isReady: true },
      { id: "b", name: "b", isManager: false },
    ],
    pendingManagers,
  }) as never;
const stepsOf = (...args: Parameters<typeof planHosts>) =>
  planHosts(...args).map(({ host, steps }) => `${host.name}: ${steps.slice(-2).join(", ")}`);

test("a login can be no option of ssh, and its password is not repeated", () => {
  assert.deepEqual(["a@b:22", "ssh://a@b/run/docker.sock", "a@[::1]"].map(parseLogin), ["a@b:22", "a@b", "a@[::1]"]);
  for (const login of ["", "-oProxyCommand=x", "a b", "a/b", "a:hunter2@b", "a@b:99999", "a@b;c"])
    assert.throws(
      () => parseLogin(login),
      ({ message }) => /invalid/.test(message) && !message.includes("hunter2"),
      login,
    );
});

test("an unfit host is refused with the reason", () => {
  for (const [lines, reason] of [
    ["system Darwin", /needs Linux/],
    ["cpu aarch64 32", /needs amd64 or arm64/],
    ["glibc 2.31", /needs glibc 2\.34/],
    ["lacks systemd", /lacks systemd/],
    ["docker\ninstalled deb", /skein takeover check/],
    ["installed deb", /systemctl start skeind/],
    ["membership", /the state of a swarm/],
  ] as const)
    assert.match(hostObstacle(hostOf("a", lines), undefined) ?? "", reason);
  assert.match(hostObstacle(memberOf("c"), swarmOf()) ?? "", /another swarm/);
  for (const host of [hostOf("c"), hostOf("c", "installed deb\nunfinished"), { ...memberOf("a"), hasDocker: true }])
    assert.equal(hostObstacle(host, swarmOf()), undefined);
});

test("the name of a node is taken, and only one that is down may be replaced", () => {
  const problems = nameProblems([hostOf("A"), hostOf("b"), hostOf("c")], swarmOf());
  assert.deepEqual(
    problems.map((problem) => problem.includes("--lost")),
    [false, true],
  );
});

test("a slow connection is no wrong clock", () => {
  const at = (leastMs: number, mostMs: number) => hostOf("a", "", { clock: { leastMs, mostMs } });
  const counts = [at(0, 60_000), at(20_000, 21_000), at(-21_000, -20_000)].map(
    (host) => clockProblems([host], at(0, 100)).length,
  );
  assert.deepEqual(counts, [0, 1, 1]);
});

test("overlay networks avoid the hosts' networks, and bridges must not hide a node", () => {
  for (const [line, pool] of [
    ["route 0.0.0.0/1 dev tun0\nroute 10.9.0.0/16 dev docker0", "10.0.0.0/8"],
    ["address 3: ens10 inet 10.0.0.2/32 brd 10.0.0.2 scope global", "10.240.0.0/12"],
    ["route 10.240.0.1 dev ens4", "10.224.0.0/12"],
    ["route 10.0.0.0/8 via 10.0.0.1 dev ens10", "172.16.0.0/16"],
  ])
    assert.equal(freeOverlayPool([hostOf("a"), hostOf("b", line)]), pool);
  assert.match(bridgeProblems(hostOf("a"), ["172.18.4.4"]).join(), /hide the node at 172\.18\.4\.4/);
  assert.deepEqual(bridgeProblems(hostOf("a", "route 172.18.0.0/20 dev eth0"), ["172.18.4.4"]), []);
});

test("a new swarm has one manager or three, unless flags name them", () => {
  const hosts = [..."abcde"].map((name) => hostOf(name));
  const managers = (size: number) =>
    planHosts(hosts.slice(0, size), undefined, {}).filter(({ isManager }) => isManager).length;
  assert.deepEqual([1, 2, 3, 4, 5].map(managers), [1, 1, 3, 3, 3]);
  assert.deepEqual(stepsOf(hosts.slice(0, 3), undefined, { manager: ["c.example.com", "b"] }), [
    "c: add to group, create swarm",
    "a: add to group, join",
    "b: join, promote",
  ]);
  for (const flags of [
    { manager: ["z"] },
    { advertiseAddr: ["a"] },
    { advertiseAddr: ["a=eth0"] },
    { advertiseAddr: ["z=10.0.0.1"] },
  ])
    assert.throws(() => planHosts(hosts, undefined, flags), /--(manager|advertise-addr): /);
});

test("an existing swarm's roles change only by a flag, or to finish its creation", () => {
  const hosts = [memberOf("a"), memberOf("b"), hostOf("c")];
  assert.deepEqual(stepsOf(hosts, swarmOf(), {}), ["a: ", "b: ", "c: add to group, join"]);
  assert.deepEqual(stepsOf(hosts, swarmOf(["b", "c"]), {}), ["a: ", "b: promote", "c: join, promote"]);
  assert.deepEqual(stepsOf(hosts, swarmOf(), { manager: ["b"] }), ["a: ", "b: promote", "c: add to group, join"]);
  assert.throws(() => planHosts(hosts, swarmOf(), { advertiseAddr: ["a=10.0.0.9"] }), /keeps the address/);
});

test("the plan warns of root access and old runtimes, and of public addresses if there are any", () => {
  const textAt = (address: string) =>
    setupPlanText({
      swarm: undefined,
      pool: "10.0.0.0/8",
      ...(address.startsWith("203")
        ? { encryption: "wireguard" }
        : { encryption: "none", wireguardProblems: ["no module"] }),
      hosts: planHosts([hostOf("a", "firewall ufw")], undefined, { advertiseAddr: [`a=${address}`] }),
    });
  assert.match(
    textAt("203.0.113.1"),
    /root access.*bundled containerd comes.*upstream support.*encrypted with WireGuard.*allow proto tcp from 203\.0\.113\.1 /s,
  );
  assert.doesNotMatch(textAt("192.168.0.1"), /ufw/);
  assert.match(textAt("192.168.0.1"), /is unencrypted by default, because no module\./);
});

test("WireGuard is the default where it works, and only private addresses do without it unasked", () => {
  const outcome = (
    given: "wireguard" | "none" | undefined,
    hasPublicAddress: boolean,
    lines: string,
    isNewSwarm = true,
  ) => {
    const problems = wireguardProblems(hostOf("a", lines));
    const { encryption, reasons, refusals } = chooseDefaultEncryption({
      given,
      isNewSwarm,
      hasPublicAddress,
      problems,
    });
    return refusals.length > 0 ? refusals.join("; ") : [encryption, ...reasons].join(": ");
  };
  assert.equal(outcome(undefined, false, "wireguard"), "wireguard");
  assert.equal(outcome("none", true, "wireguard"), "none");
  assert.equal(outcome("none", true, ""), "none");
  assert.match(outcome(undefined, false, ""), /^none: the kernel of a lacks WireGuard/);
  assert.match(
    outcome(undefined, false, "wireguard\nsocket udp UNCONN 0 0 *:51872 *:*"),
    /^none: another program uses/,
  );
  assert.match(outcome(undefined, true, ""), /^the kernel of a lacks .*--encryption none$/);
  assert.match(outcome("wireguard", false, ""), /^the kernel of a lacks .*every host needs it$/);
  assert.match(outcome("wireguard", false, "", false), /^the kernel of a lacks .*every node needs it$/);
  assert.deepEqual(
    ["encryption none", "encryption "].map((line) => hostOf("a", line).defaultEncryption),
    ["none", undefined],
  );
});

test("the addresses come from the best network that was seen to work", () => {
  const peers = [1, 2].map((last) => ({
    name: `h${last}`,
    session: { sshPort: 22 } as never,
    addresses: [`203.0.113.${last}`, "192.168.122.1", `10.0.0.${last}`],
    newPorts: ["7946/tcp", "4789/udp"],
    servedPorts: [],
  }));
  const chosen = (open: RegExp) => {
    const { addresses, blocked } =
      chooseLayout(peers, {
        reaches: (_from, _to, address, port) => open.test(`${address} ${port}`),
        sourceOf: (from, destination) =>
          from.addresses.find((address) => address.slice(0, 3) === destination.slice(0, 3)),
      }) ?? assert.fail("no layout");
    return `${addresses[1]} ${blocked[0]?.ports ?? "open"}`;
  };
  assert.equal(chosen(/./), "10.0.0.2 open");
  assert.equal(chosen(/^203|tcp/), "10.0.0.2 4789/udp");
  // The SSH servers at the private addresses belong to strangers.
  assert.equal(chosen(/^203| 22/), "203.0.113.2 open");
  assert.equal(chosen(/^203.* 22/), "203.0.113.2 7946/tcp,4789/udp");
});

test("each host gets the newest package of its format and architecture, if that is intact", () => {
  const amd = fileNames("amd64");
  const arm = fileNames("arm64");
  for (const name of [amd.deb, amd.tar, arm.rpm, arm.tar, "skein_0.1.0_arm64.deb"])
    writeFileSync(join(scratch, name), name);
  const chosen = (lines: string, path = scratch) =>
    [...packagesFor([hostOf("a", lines)], path).values()][0]?.path.slice(scratch.length + 1);
  assert.deepEqual(
    ["", "installed tar", "cpu aarch64 64", "cpu aarch64 64\nformat rpm"].map((lines) => chosen(lines)),
    [amd.deb, amd.tar, arm.tar, arm.rpm],
  );
  assert.throws(() => chosen("installed deb", join(scratch, amd.tar)), /a needs a deb package/);
  writeFileSync(
    join(scratch, "SHA256SUMS"),
    `${createHash("sha256").update(amd.deb).digest("hex")} *${amd.deb}\r\n00  ${amd.tar}\r\n`,
  );
  assert.equal(chosen(""), amd.deb);
  assert.throws(() => chosen("installed tar"), /does not have the checksum/);
  assert.throws(() => chosen("", join(scratch, "SHA256SUMS")), /no package with its original name/);
});

test("an upgrade refuses a swarm with a node before 0.7", () => {
  const nodes = ["0.6.0", "0.7.0", "28.5.2"].map((version, index) => ({ name: `n${index}`, version }));
  assert.match(outdatedNodeProblems(nodes).join("\n"), /^n0 runs Skein 0\.6\.0.*first upgrade the swarm to 0\.7.*$/);
  assert.deepEqual(outdatedNodeProblems(nodes.slice(1)), []);
});

test("an upgrade takes the workers first and the leader last", () => {
  const nodes = [..."abc"].map((name) => ({ name, isManager: name !== "c", isLeader: name === "a" }));
  assert.deepEqual(
    inUpgradeOrder(nodes as never).map(({ name }) => name),
    ["c", "b", "a"],
  );
});

test("a reinstalled host's login leaves its former swarm, and a newer file is left alone", () => {
  const path = join(scratch, "config/logins.json");
  rememberLogin("old", "n1", "a@b", path);
  rememberLogin("new", "n2", "a@c", path);
  rememberLogin("new", "n3", "a@b", path);
  assert.equal(JSON.stringify(readLogins(path)), '{"new":{"n2":"a@c","n3":"a@b"}}');
  writeFileSync(path, '{"format":2}');
  assert.throws(() => rememberLogin("new", "n4", "a@d", path), /later version/);
});

test("the final check gives a new node a minute to start its tasks, and does not wait for warnings to end", async () => {
  async function finalLevel(levelAt: (ms: number) => string) {
    const clock = new VirtualClock();
    const began = clock.steady();
    const check = async () => ({ findings: [{ level: levelAt(clock.steady() - began) }] }) as never;
    const report = settledReport(check, clock);
    await clock.advanceAsync(600_000);
    return (await report).findings[0]?.level;
  }
  assert.equal(await finalLevel((ms) => (ms < 30_000 ? "bad" : "warn")), "warn");
  assert.equal(await finalLevel((ms) => (ms < 90_000 ? "bad" : "warn")), "bad");
  assert.equal(await finalLevel((ms) => (ms === 0 ? "warn" : "bad")), "warn");
});

test("the last three backups are kept, the new one among them, and no other file is deleted", () => {
  const [a = "", b = "", c = "", d = ""] = [1, 2, 3, 4].map((day) => `swarm-2027010${day}T030000Z.tar`);
  assert.deepEqual(expiredBackups([d, "", a, "swarm-mine.tar", c, `${a}.part`, b], d), [a]);
  assert.deepEqual([expiredBackups([a, b, c, d], a), expiredBackups([a, b, c], c)], [[b], []]);
});

test("a removal keeps the quorum, and rotates the CA only while every node is up", () => {
  // A capital letter is a manager, and "-" marks a node that is down.
  const nodesOf = (text: string) =>
    text.split(" ").map(([name = "", mark]) => {
      const isManager = name === name.toUpperCase();
      return {
        id: name,
        name,
        isManager,
        isMember: isManager,
        isReachable: isManager && !mark,
        isReady: !mark,
        isDown: !!mark,
      };
    });
  const problemsOf = (text: string) => {
    const [node = assert.fail(), ...rest] = nodesOf(text);
    return quorumProblems(node, [node, ...rest]).join();
  };
  for (const text of ["A B", "A B C", "A- B C", "A B C D-", "a B C D-", "a- B"])
    assert.equal(problemsOf(text), "", text);
  assert.match(problemsOf("A b"), /last manager/);
  assert.match(problemsOf("A B C-"), /no quorum; first bring back or remove C$/);
  assert.match(problemsOf("A B C D- E-"), /no quorum/);
  assert.equal(rotationObstacle(false, nodesOf("A B c")), undefined);
  assert.match(rotationObstacle(false, nodesOf("A B c-")) ?? "", /remove c, and run: docker swarm ca --rotate$/);
  assert.match(rotationObstacle(true, nodesOf("A B c")) ?? "", /--ca-cert/);
});

test("a removed node's login is forgotten, and with the last one its swarm", () => {
  const path = join(scratch, "forgotten.json");
  for (const node of ["a", "b"]) rememberLogin("swarm", node, `admin@${node}`, path);
  forgetLogin("swarm", "a", path);
  assert.equal(JSON.stringify(readLogins(path)), `{"swarm":{"b":"admin@b"}}`);
  forgetLogin("swarm", "b", path);
  assert.deepEqual(Object.keys(readLogins(path)), []);
});
