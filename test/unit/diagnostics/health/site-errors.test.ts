/** When the errors of a domain are a problem, and which change is blamed. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { siteErrorFindings } from "../../../../src/diagnostics/health/site-errors.ts";
import { ProxyMeter } from "../../../../src/diagnostics/stats/proxy-meter.ts";
import { encodeRelease } from "../../../../src/swarm/releases/records.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const DOMAIN = "shop.example.com";

/** A site behind two proxies. */
function site(labels: Record<string, string> = {}) {
  const clock = new VirtualClock(1_700_000_000_000);
  const service = create(ServiceSchema, {
    id: "s1",
    spec: {
      annotations: {
        name: "shop_web",
        labels: { "com.docker.stack.namespace": "shop", "skein.https.80.domains": DOMAIN, ...labels },
      },
    },
  });
  const tasks = [
    create(TaskSchema, { serviceId: "s1", desiredState: TaskState.RUNNING, status: { state: TaskState.RUNNING } }),
  ];
  const releases: { data: Uint8Array }[] = [];
  const swarm = { named: () => service, tasks: () => tasks, internalSecrets: () => releases };
  const proxies = [0, 1].map(() => {
    const counts = { requests: 0, errors: 0 };
    const read = async () =>
      `Pid: 1\n# table: requests\n0x1: key=shop_web:80/${DOMAIN} use=0 gpc0=${counts.requests} gpc1=${counts.errors} gpc2=0\n`;
    return { counts, meter: new ProxyMeter(clock, () => {}, read) };
  });
  return {
    tasks,
    release(changed = "shop_web") {
      const record = {
        user: "",
        commit: "",
        lock: "",
        changed: [changed],
        awaited: [],
        stopped: [],
        result: "ready" as const,
      };
      releases.push({ data: encodeRelease({ ...record, number: releases.length + 1, atMs: clock.now() }) });
    },
    update() {
      const updateStatus = {
        state: UpdateStatus_UpdateState.COMPLETED,
        startedAt: { seconds: BigInt(clock.now() / 1000) },
      };
      Object.assign(service, { previousSpec: service.spec, updateStatus });
    },
    /** Each list has the requests and errors of one proxy in each ten seconds. */
    async serve(seconds: number, ...loads: [number, number][]) {
      for (let left = seconds; left > 0; left -= 10) {
        await clock.advance(10_000);
        for (const [index, { counts, meter }] of proxies.entries()) {
          counts.requests += loads[index]?.[0] ?? 0;
          counts.errors += loads[index]?.[1] ?? 0;
          await meter.sample([{ id: "proxy", pid: 1, isAdopted: false, isStarting: false }]);
          meter.advance();
        }
      }
    },
    findings: (readAgoMs = 0) =>
      siteErrorFindings(
        swarm as never,
        proxies.flatMap(({ meter }) => meter.traffic()),
        clock.now() - readAgoMs,
      ),
  };
}

test("errors since a release name it and its rollback, for as long as they last", async () => {
  const shop = site();
  shop.release();
  await shop.serve(3_600, [5, 0], [5, 0]);
  shop.release();
  await shop.serve(20, [5, 0], [5, 0]);
  await shop.serve(110, [5, 5], [5, 4]);
  assert.deepEqual(shop.findings(), []);
  for (const seconds of [10, 7_200]) {
    await shop.serve(seconds, [5, 5], [5, 4]);
    const [{ what, remedy } = assert.fail()] = shop.findings();
    assert.equal(what, `most requests for ${DOMAIN} have failed with a status of 500 or more since release 2`);
    assert.match(remedy, /`skein rollback shop` goes back/);
  }
  await shop.serve(120);
  assert.equal(shop.findings().length, 1, "a pause of the visitors ends nothing");
  await shop.serve(10, [1, 0]);
  assert.deepEqual(shop.findings(), []);
});

test("a release is not blamed for errors that began before it, or long after it", async () => {
  const shop = site();
  shop.release();
  shop.release();
  await shop.serve(3_600, [5, 0]);
  await shop.serve(180, [5, 5]);
  assert.partialDeepStrictEqual(shop.findings(), [{ code: "site-errors" }]);
  shop.release();
  await shop.serve(180, [5, 5]);
  assert.match(shop.findings()[0]?.what ?? "", /for 6 min$/);
  shop.release();
  await shop.serve(700, [9, 9], [1, 0]);
  assert.partialDeepStrictEqual(shop.findings(), [{ code: "site-errors" }]);
});

test("a release of another service is blamed only for errors that follow it at once", async () => {
  for (const [changed, seconds, code] of [
    ["shop_web", 600, "site-errors-release"],
    ["shop_db", 600, "site-errors"],
    ["shop_db", 30, "site-errors-release"],
  ] as const) {
    const shop = site();
    shop.release();
    await shop.serve(60, [5, 0]);
    shop.release(changed);
    await shop.serve(seconds);
    await shop.serve(150, [5, 5]);
    assert.partialDeepStrictEqual(shop.findings(), [{ code }]);
  }
});

test("old errors do not return with a release that is newer than the reading of the proxies", async () => {
  const shop = site();
  await shop.serve(180, [5, 5]);
  await shop.serve(60);
  assert.equal(shop.findings().length, 1);
  shop.release();
  assert.deepEqual([shop.findings(), shop.findings(5_000)], [[], []]);
});

test("an update outside a release names the service's rollback", async () => {
  const shop = site();
  await shop.serve(60, [5, 0]);
  shop.update();
  await shop.serve(130, [5, 5]);
  assert.match(shop.findings()[0]?.remedy ?? "", /`docker service rollback shop_web` goes back/);
});

test("a scanner, a minority of errors, the label and a service without tasks raise nothing", async () => {
  const scanned = site();
  for (let burst = 0; burst < 5; burst++) {
    await scanned.serve(20, [500, 500]);
    await scanned.serve(100);
    assert.deepEqual(scanned.findings(), []);
  }
  for (let request = 0; request < 20; request++) {
    await scanned.serve(request === 0 ? 600 : 20);
    await scanned.serve(10, [1, 1]);
    assert.deepEqual(scanned.findings(), []);
  }
  const mixed = site();
  await mixed.serve(300, [2, 2], [20, 0]);
  const labelled = site({ "skein.https.check": "false" });
  const stopped = site();
  stopped.tasks.length = 0;
  for (const shop of [labelled, stopped]) await shop.serve(300, [5, 5]);
  assert.deepEqual(
    [mixed, labelled, stopped].flatMap((shop) => shop.findings()),
    [],
  );
});
