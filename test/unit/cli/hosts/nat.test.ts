/** The plan of `skein hosts add` for hosts behind NAT. */
import assert from "node:assert/strict";
import { Duplex } from "node:stream";
import { test } from "node:test";
import { parseSurvey, type SurveyedHost } from "../../../../src/cli/hosts/facts.ts";
import { setupPlanText } from "../../../../src/cli/hosts/plan.ts";
import { type PreflightFlags, planSetup } from "../../../../src/cli/hosts/preflight.ts";

/** Hosts whose names differ only in their digit share a site. Both sites use the same private addresses. */
const addresses: Record<string, string> = {
  rented1: "203.0.113.1",
  rented2: "203.0.113.2",
  home1: "192.168.1.2",
  home2: "192.168.1.3",
  office1: "192.168.1.2",
};
const siteOf = (name: string) => name.slice(0, -1);

/** `closed` has the ports that the rented hosts close to the other sites. */
async function planFor(
  names: string,
  flags: Partial<PreflightFlags> = {},
  closed = ["7946/tcp", "7946/udp", "4789/udp"],
) {
  const listeners = new Map<string, { ports: string; output: Duplex }>();
  const sessionOf = (name: string) => ({
    login: `root@${name}`,
    user: "root",
    sshPort: 22,
    start(script: string) {
      const output = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done() });
      listeners.set(name, { ports: /for port in (.*);/.exec(script)?.[1] ?? "", output });
      output.on("finish", () => output.push(null)).push("listening\n");
      return output;
    },
    async run(_what: string, script: string) {
      const label = /"([\da-f-]{36} \d+) \$1 \$2"/.exec(script)?.[1];
      const lines = [...script.matchAll(/^source_of '(.*)'$/gm)].map(([, to]) => `source ${to} ${addresses[name]}`);
      for (const [, how, address = "", port = ""] of script.matchAll(/^(send|connect) '(.*)' (.*)$/gm)) {
        const passes = (to: string) =>
          siteOf(to) === siteOf(name) || (siteOf(to) === "rented" && !closed.includes(port));
        const to = Object.keys(addresses).find((other) => addresses[other] === address && passes(other));
        const listener = to === undefined ? undefined : listeners.get(to);
        if (to && how === "connect") lines.push(`connected ${address} ${port}`);
        else if (listener?.ports.includes(port) && listener.output.writable)
          listener.output.push(`${label} ${address} ${port}\n`);
      }
      return lines.join("\n");
    },
  });
  const hosts = names.split(" ").map((name) => {
    const survey = `name ${name}\nsystem Linux\ncpu x86_64 64\nglibc 2.36\nformat deb\nwireguard\nfirewall ufw`;
    const facts = parseSurvey(`${survey}\naddress 2: eth0 inet ${addresses[name]}/24`);
    return { ...facts, session: sessionOf(name), clock: { leastMs: 0, mostMs: 0 } } as unknown as SurveyedHost;
  });
  return setupPlanText(await planSetup({} as never, hosts, undefined, { timeout: 0, ...flags }));
}

const rolesIn = (plan: string) =>
  [...plan.matchAll(/^(\w+) +root@\w+ +(\w+) +(\S+ \(.*\))/gm)].map((row) => row.slice(1).join(" "));

test("hosts behind NAT join a rented manager as workers, in whichever order they are listed", async () => {
  const plan = await planFor("home1 home2 office1 rented1");
  assert.deepEqual(rolesIn(plan), [
    "rented1 manager 203.0.113.1 (public)",
    "home1 worker 192.168.1.2 (behind NAT)",
    "home2 worker 192.168.1.3 (behind NAT)",
    "office1 worker 192.168.1.2 (behind NAT)",
  ]);
  assert.match(
    plan,
    /encrypted with WireGuard.*must reach TCP 2377 on the managers and UDP 51872.*sees its plaintext/s,
  );
  assert.match(
    plan,
    /On rented1, with ufw:\n.*from 0\.0\.0\.0\/0 to any port 2377\n.*from 0\.0\.0\.0\/0 to any port 51872\n/,
  );
  assert.doesNotMatch(plan, /from 192|deny.*(2377|51872)/);
});

test("they need the managers' port and every rented host's WireGuard port", async () => {
  await assert.rejects(planFor("rented1 rented2 home1", {}, ["2377/tcp", "51872/udp"]), ({ message }) => {
    assert.deepEqual(message.match(/home1 cannot reach .*(?= \(or)/g), [
      "home1 cannot reach rented1 at 203.0.113.1 on 2377/tcp, 51872/udp",
      "home1 cannot reach rented2 at 203.0.113.2 on 51872/udp",
    ]);
    return true;
  });
});

test("they cannot be managers, or do without WireGuard", async () => {
  await assert.rejects(planFor("rented1 home1", { manager: ["home1"] }), /home1 is behind NAT, but a manager must be/);
  await assert.rejects(planFor("rented1 home1", { encryption: "none" }), /rented1 cannot reach home1/);
});

test("hosts on one LAN are not behind NAT for each other", async () => {
  assert.doesNotMatch(await planFor("home1 home2"), /NAT/);
});
