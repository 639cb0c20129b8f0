/** What `skein hosts remove --lost` does with each volume. test/long/hosts-lost has the real cases. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type LostFacts,
  lostDataText,
  lostGroups,
  remainingAdvice,
  startSequence,
} from "../../../../src/cli/hosts/lost-plan.ts";
import { listedService } from "../../../../src/cli/hosts/services.ts";
import type { SlotVolumeView, StatefulSlotView } from "../../../../src/swarm/volumes/slot-views.ts";

const service = (Name: string, Labels = {}, volumes: string[] = [], Constraints: string[] = []) => {
  const Mounts = volumes.map((Source) => ({ Type: "volume", Source }));
  return listedService({
    Spec: { Name, Labels, TaskTemplate: { ContainerSpec: { Mounts }, Placement: { Constraints } } },
  });
};
const restore = (name: string, ...volumes: string[]) => service(name, { "skein.volume.access": "replace" }, volumes);
const volume = (source: string, id = "one", more: Partial<SlotVolumeView> = {}): SlotVolumeView => ({
  source,
  kind: source.startsWith("/") ? "bind" : "local",
  node: { id, name: id, state: "down" },
  pin: "pinned",
  otherCopies: [],
  oldCopies: [],
  ...more,
});
const slot = (name: string, ...volumes: SlotVolumeView[]): StatefulSlotView => {
  return { name: `${name}.1`, service: name, serviceId: name, slot: 1, pinnedBy: ["default"], volumes };
};
const factsOf = (facts: Partial<LostFacts>): LostFacts => {
  return { host: { id: "one", name: "one" }, hasNamesake: false, slots: [], services: [], empty: [], ...facts };
};
const steps = (facts: Partial<LostFacts>) =>
  lostGroups(factsOf(facts))
    .flatMap(({ volumes }) => volumes.map(({ source, step }) => `${step} ${source}`))
    .join(", ");

test("a volume is given up only together with all that its group still lacks", () => {
  const slots = [slot("app", volume("a"), volume("b")), slot("worker", volume("b"), volume("c"))];
  const services = [restore("job", "a")];
  assert.equal(steps({ slots, services, empty: ["b"] }), "restore a, wait b, wait c");
  assert.equal(steps({ slots, services, empty: ["b", "c"] }), "restore a, empty b, empty c");
  assert.equal(steps({ slots, services, empty: ["a", "b", "c"] }), "empty a, empty b, empty c");
  assert.match(remainingAdvice(factsOf({ slots, services, empty: ["b"] })).at(-1) ?? "", /--lost --empty b --empty c$/);
});

test("a host path that is not named keeps the volumes beside it from being held, which would end its pin", () => {
  const facts = { slots: [slot("app", volume("a"), volume("/srv/my files"))], services: [restore("job", "a")] };
  assert.equal(steps(facts), "wait a, wait /srv/my files");
  assert.equal(lostGroups(factsOf(facts))[0]?.isRestorable, false);
  assert.match(remainingAdvice(factsOf(facts)).at(-1) ?? "", /--empty '\/srv\/my files'$/);
  assert.equal(steps({ ...facts, empty: ["/srv/my files"] }), "restore a, empty /srv/my files");
});

test("no job runs that is one of several, or that would replace data that still exists", () => {
  const slots = [slot("db", volume("a")), slot("app", volume("b", "two"))];
  assert.equal(steps({ slots, services: [restore("job", "a")] }), "restore a");
  assert.equal(steps({ slots, services: [restore("job", "a"), restore("import", "a")] }), "wait a");
  assert.equal(steps({ slots, services: [restore("job", "a", "b")] }), "wait a");
  const otherCopies = [{ node: "two", nodeId: "two", superseded: false }];
  assert.equal(
    steps({ slots: [slot("db", volume("a", "one", { otherCopies }))], services: [restore("job", "a")] }),
    "wait a",
  );
});

test("a job that is still set to an earlier snapshot does not run unasked, and the plan says so", () => {
  const withSnapshot = (value: string) => {
    const ContainerSpec = { Env: [`SNAPSHOT=${value}`], Mounts: [{ Type: "volume", Source: "a" }] };
    const Spec = { Name: "job", Labels: { "skein.volume.access": "replace" }, TaskTemplate: { ContainerSpec } };
    return factsOf({ slots: [slot("db", volume("a"))], services: [listedService({ Spec })] });
  };
  assert.deepEqual(["", "latest", "0a07b3c6"].map(withSnapshot).map(steps), ["restore a", "restore a", "wait a"]);
  const facts = withSnapshot("0a07b3c6");
  assert.match(lostDataText(facts, [], String), /^a is not restored: job is set to the snapshot 0a07b3c6/m);
  assert.match(remainingAdvice(facts).join("\n"), /--env-rm SNAPSHOT job.*skein job run job/s);
});

test("a constraint ties a service to the host, unless a new host has its name", () => {
  const services = [service("db", {}, ["a"], ["node.hostname == one"]), restore("job", "a")];
  const facts = { slots: [slot("db", volume("a"))], services };
  assert.equal(steps(facts), "wait a");
  assert.match(remainingAdvice(factsOf(facts)).join("\n"), /--constraint-rm 'node.hostname == one' db\n.*--lost$/);
  assert.equal(steps({ ...facts, hasNamesake: true }), "restore a");
});

test("what follows a restored service starts after it, unless it also needs one that is unavailable", () => {
  const after = (names: string, more = {}) => ({ "skein.after": names, ...more });
  const services = [
    service("app", after("migrate")),
    service("migrate", after("db")),
    service("db"),
    service("other"),
    service("search", after("db,index")),
    service("report", after("db", { "skein.schedule": "@daily" })),
  ];
  assert.deepEqual(
    startSequence(["db"], ["index"], services).map(({ name }) => name),
    ["db", "migrate", "app"],
  );
});

test("the data of a stack that is down is listed", () => {
  const leftoverPins = [
    { source: "staging_data", service: "staging_db", nodeId: "one" },
    { source: "staging_uploads", service: "staging_app", nodeId: "two" },
  ];
  const text = lostDataText(factsOf({ leftoverPins }), [], String);
  assert.match(text, /^staging_data +staging_db \(removed\) .*the next deploy waits/m);
  assert.doesNotMatch(text, /staging_uploads/);
});
