/** The verdict on a domain's first page after a release, on virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { newImagesOverData, watchPages } from "../../../../src/cli/deploy/first-pages.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const page = { url: "https://shop.example.com/", service: "shop_web" };

/** `statusAt` gets the seconds since the release. Undefined means that the page is no longer checked. */
async function verdict(
  before: number | undefined,
  statusAt: (seconds: number) => number | undefined,
  timeoutMs = 600_000,
  followsFailure = false,
) {
  const clock = new VirtualClock(0);
  const began = clock.steady();
  const seconds = () => (clock.steady() - began) / 1000;
  const pagesWith = (status: number | undefined) => (status === undefined ? [] : [{ ...page, status }]);
  const lines: string[] = [];
  const reports: number[] = [];
  const read = async () => pagesWith(statusAt(seconds()));
  const result = watchPages({
    before: pagesWith(before),
    followsFailure,
    read,
    print: (line) => lines.push(line),
    onBroken: async () => void reports.push(seconds()),
    timeoutMs,
    clock,
  }).then((failures) => ({ hasFailed: failures.length > 0, seconds: seconds(), lines, reports }));
  for (let step = 0; step < 500; step++) {
    await new Promise(setImmediate);
    await clock.advance(2_000);
  }
  return await result;
}

test("500 fails a page that worked after 30 s, and 502 to 504 only after the timeout", async () => {
  for (const before of [200, 302, 404])
    assert.partialDeepStrictEqual(await verdict(before, () => 500), { hasFailed: true, seconds: 30 });
  for (const status of [502, 503, 504, 0]) {
    assert.partialDeepStrictEqual(await verdict(200, () => status), { hasFailed: true, seconds: 600 });
    const migrating = await verdict(200, (seconds) => (seconds < 900 ? status : seconds < 920 ? 500 : 200), 0);
    assert.partialDeepStrictEqual(migrating, { hasFailed: false, seconds: 920 });
  }
});

test("a page that is new, was broken, is no longer checked or cannot be requested fails nothing", async () => {
  for (const before of [undefined, 500, 503]) {
    const { lines, ...result } = await verdict(before, () => 500);
    assert.deepEqual(result, { hasFailed: false, seconds: 0, reports: [] });
    assert.match(lines.join(), /^warning: https:\/\/shop.example.com\/ gives 500/);
  }
  assert.deepEqual(await verdict(200, () => undefined), { hasFailed: false, seconds: 0, lines: [], reports: [] });
  const unasked = await verdict(200, () => assert.fail("no leader"));
  assert.deepEqual(unasked.lines, [`warning: failed to request ${page.url}, so it was not checked: no leader`]);
  assert.equal(unasked.hasFailed, false);
});

test("after a failed release, a page that still gives 500 fails the next one, unless it recovers", async () => {
  assert.partialDeepStrictEqual(await verdict(500, () => 500, 600_000, true), { hasFailed: true, seconds: 30 });
  assert.partialDeepStrictEqual(await verdict(500, () => 200, 600_000, true), { hasFailed: false, seconds: 0 });
});

test("a page that has stopped working is reported at once, because the wait may be interrupted", async () => {
  for (const status of [500, 502, 0]) assert.deepEqual((await verdict(200, () => status)).reports, [0]);
  assert.deepEqual((await verdict(200, () => 200)).reports, []);
  assert.deepEqual((await verdict(200, () => assert.fail("no leader"))).reports, []);
});

test("only a new image over a writable mount may need a restore", () => {
  const spec = (Image: string, mount: object) => ({ TaskTemplate: { ContainerSpec: { Image, Mounts: [mount] } } });
  const service = (name: string, image: string, mount: object) => ({
    ...{ name, changed: true, warnings: [] },
    ...{ before: spec("old", mount), after: spec(image, mount) },
  });
  const services = [
    service("db", "new", { Type: "volume" }),
    service("same", "old", { Type: "volume" }),
    service("reader", "new", { Type: "bind", ReadOnly: true }),
  ];
  assert.deepEqual(newImagesOverData(services), ["db"]);
});
