/** What a conversion does with each kind of unit that depends on the engine. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { propertiesIn } from "../../../../src/daemon/unit-syntax.ts";
import { type DependentFacts, dependentFindings, planDependents } from "../../../../src/takeover/engines/dependents.ts";

function unit(isBound: boolean, state: string, ...lines: string[]): DependentFacts {
  const properties = propertiesIn(["LoadState=loaded", `ActiveState=${state}`, ...lines].join("\n"));
  return { name: "app.service", isBound, runsThisCommand: false, properties };
}

const client = "ExecStart={ path=/usr/bin/docker ; argv[]=/usr/bin/docker compose up ; ignore_errors=no }";
const cases: Record<string, [DependentFacts, string]> = {
  "a Compose unit": [unit(true, "active"), "stops isHeld starts"],
  "one that the user has stopped": [unit(true, "inactive"), "stops isHeld"],
  "one whose start never ends": [unit(true, "activating"), "stops isHeld starts wasActivating"],
  "a client in the foreground": [unit(false, "active", client, "SubState=running"), "stops isHeld starts"],
  "a client that has exited": [unit(false, "active", client, "SubState=exited"), "isHeld starts"],
  "a server that is only ordered after Docker": [unit(false, "active", "SubState=running"), "starts"],
  "a hook": [unit(false, "inactive", "WantedBy=docker.service", "Type=oneshot", "RemainAfterExit=no"), "isHeld starts"],
  containerd: [unit(false, "active", "WantedBy=docker.service", "Before=docker.service"), ""],
  "a firewall that is part of Docker": [unit(true, "active", "Before=docker.service"), "starts"],
};

for (const [name, [facts, expected]] of Object.entries(cases)) {
  test(`the plan for ${name}`, () => {
    const flags = Object.entries(planDependents([facts])[0] ?? {}).filter(([, value]) => value === true);
    assert.equal(flags.map(([key]) => key).join(" "), expected);
  });
}

test("a repeated step remembers the units that it has stopped, and adds those that were started since", () => {
  const [active, inactive] = [unit(true, "active"), unit(true, "inactive")];
  const first = planDependents([active]);
  assert.deepEqual(planDependents([inactive], first), first);
  assert.deepEqual(planDependents([], first), first);
  assert.deepEqual(planDependents([active], planDependents([inactive])), first);
});

test("a unit that cannot run afterwards needs consent, and one that runs the command is refused", () => {
  const verdict = (facts: DependentFacts, target: "Docker" | "Skein" = "Skein") =>
    dependentFindings([facts], target)[0]?.verdict;
  assert.equal(verdict(unit(true, "active")), "warn");
  assert.equal(verdict(unit(true, "inactive")), undefined);
  assert.equal(verdict(unit(true, "active", "Transient=yes")), "confirm");
  assert.equal(verdict(unit(true, "active", "BindsTo=docker.socket")), "confirm");
  assert.equal(verdict(unit(true, "inactive", "Requires=skeind.service"), "Docker"), "confirm");
  assert.equal(verdict({ ...unit(true, "active"), runsThisCommand: true }), "refuse");
});
