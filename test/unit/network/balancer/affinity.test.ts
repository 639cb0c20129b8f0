import assert from "node:assert/strict";
import { test } from "node:test";
import { bucketOf, bucketOwners, taskForClient } from "../../../../src/network/balancer/affinity.ts";

const task = (slot: number, id = "a") => ({ task: `web.${slot}.${id}`, address: `${slot}${id}` });
const tasks = (count: number) => Array.from({ length: count }, (_, index) => task(index + 1));

test("the result is fixed, because hosts with different versions must agree", () => {
  const clients = ["192.0.2.1", "198.51.100.77", "2001:db8::1", "fe80::1%eth0"];
  assert.deepEqual(clients.map(bucketOf), [711, 485, 881, 362]);
  assert.deepEqual(
    clients.map((client) => taskForClient(tasks(5), client)?.task),
    ["web.5.a", "web.3.a", "web.1.a", "web.3.a"],
  );
});

test("each task gets about its share, in whatever order a host lists them", () => {
  for (const count of [1, 2, 3, 5, 10]) {
    const owners = bucketOwners(tasks(count));
    assert.deepEqual(bucketOwners(tasks(count).reverse()), owners);
    for (const { address } of tasks(count)) {
      const share = (owners.filter((owner) => owner === address).length * count) / owners.length;
      assert.ok(share > 0.75 && share < 1.25, `${address} of ${count}: ${share}`);
    }
  }
});

test("a task that comes or goes moves only its own clients", () => {
  const all = bucketOwners(tasks(8));
  for (const { address } of tasks(8)) {
    const without = bucketOwners(tasks(8).filter((one) => one.address !== address));
    assert.deepEqual([...new Set(all.filter((owner, bucket) => owner !== without[bucket]))], [address]);
  }
});

test("a replacement inherits its slot's clients, who move once", () => {
  const [before, after] = [bucketOwners(tasks(3)), bucketOwners([task(1), task(2, "b"), task(3)])];
  assert.deepEqual(
    after,
    before.map((owner) => (owner === "2a" ? "2b" : owner)),
  );
  assert.deepEqual(bucketOwners([task(2, "b"), ...tasks(3)]), before);
});

test("without tasks a client gets none", () => assert.equal(taskForClient([], "192.0.2.1"), undefined));
