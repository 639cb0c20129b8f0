/** Zone membership, against a fake firewalld that loses its runtime state on reload like the real one. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { Firewalld } from "../../../../src/network/maintenance/firewalld.ts";

class FakeFirewalld {
  table: number | undefined = 7;
  calls: string[] = [];
  refuses = false;
  members = new Set<string>();
  #zones = new Set(["public"]);
  #permanent = new Set(["public"]);
  #policies = new Set<string>();
  #permanentPolicies = new Set<string>();

  reload(): void {
    this.members.clear();
    this.#zones = new Set(this.#permanent);
    this.#policies = new Set(this.#permanentPolicies);
    if (this.table !== undefined) this.table++;
  }

  readonly run = async (args: readonly string[]): Promise<string> => {
    this.calls.push(args.join(" "));
    if (this.refuses) throw new Error("FirewallD is not running");
    if (args[0] === "--get-zones") return [...this.#zones].join(" ");
    if (args[0] === "--get-policies") return [...this.#policies].join(" ");
    if (args[0] === "--reload") this.reload();
    for (const arg of args) {
      const [option, value = ""] = arg.split("=");
      if (option === "--new-zone") this.#permanent.add(value);
      if (option === "--new-policy") this.#permanentPolicies.add(value);
      if (option === "--zone" && !this.#permanent.has(value)) throw new Error(`INVALID_ZONE: ${value}`);
      if (option === "--change-interface") this.members.add(value);
      if (option === "--remove-interface") this.members.delete(value);
    }
    return "success";
  };
}

test("interfaces join the zone, which is created once, and rejoin after a reload; there are no needless calls", async () => {
  const fake = new FakeFirewalld();
  const firewalld = new Firewalld({ run: fake.run, table: () => fake.table, log: nullLogger });
  await firewalld.follow(["docker0"], true);
  assert.deepEqual([...fake.members], ["docker0"]);
  assert.equal(fake.calls.filter((call) => call.includes("--new-zone=docker")).length, 1);
  assert.equal(fake.calls.filter((call) => call === "--reload").length, 1);

  fake.calls = [];
  await firewalld.follow(["docker0"], true);
  await firewalld.follow(["docker0"], false);
  assert.deepEqual(fake.calls, []);

  await firewalld.follow(["br-1", "docker0"], false);
  assert.deepEqual([...fake.members].sort(), ["br-1", "docker0"]);
  await firewalld.follow(["docker0"], false);
  assert.deepEqual([...fake.members], ["docker0"]);

  fake.reload();
  fake.calls = [];
  await firewalld.follow(["docker0"], true);
  assert.deepEqual([...fake.members], ["docker0"]);
  assert.ok(!fake.calls.includes("--reload"), "the operator's own rules would be gone again");
  assert.equal(firewalld.problem, undefined);
});

test("a failure is reported until firewalld stops or accepts the interfaces", async () => {
  const fake = new FakeFirewalld();
  const firewalld = new Firewalld({ run: fake.run, table: () => fake.table, log: nullLogger });
  fake.refuses = true;
  await firewalld.follow(["docker0"], true);
  assert.match(firewalld.problem ?? "", /zone docker: FirewallD is not running/);
  fake.table = undefined;
  await firewalld.follow(["docker0"], true);
  assert.equal(firewalld.problem, undefined);
  fake.refuses = false;
  fake.table = 20;
  await firewalld.follow(["docker0"], true);
  assert.deepEqual([...fake.members], ["docker0"]);

  const none = new FakeFirewalld();
  none.table = undefined;
  await new Firewalld({ run: none.run, table: () => none.table, log: nullLogger }).follow(["docker0"], true);
  assert.deepEqual(none.calls, [], "a host without firewalld");
});

test("a new network does not query nftables unless the firewall changed externally", async () => {
  let asked = 0;
  const table = () => {
    asked++;
    return undefined;
  };
  const firewalld = new Firewalld({ run: new FakeFirewalld().run, table, log: nullLogger });
  for (let n = 0; n < 10; n++) await firewalld.follow([`br-${n}`], false);
  assert.equal(asked, 1);
  await firewalld.follow(["br-9"], true);
  assert.equal(asked, 2);
});
