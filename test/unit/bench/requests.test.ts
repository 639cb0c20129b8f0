import assert from "node:assert/strict";
import { test } from "node:test";
import { lostWrites, outagesOf, parseRequests } from "../../support/applications/requests.ts";

/** One request every 100 ms: served (.), failed (x), acknowledged late (l) or hanging (h). One more is still in flight. */
function requestsOf(pattern: string) {
  const lines = [...pattern].flatMap((kind, n) => {
    const at = 100 * n;
    const end = { ".": `acknowledged ${at + 5} `, l: `acknowledged ${at + 1_001} `, x: `failed ${at + 5} OSError` }[
      kind
    ];
    return [`${n} sent ${at} `, ...(end ? [`${n} ${end}`] : [])];
  });
  return parseRequests([...lines, "999 sent 99900 "].join("\n"));
}

test("errors, late responses and hanging requests all fail, and one in flight is not judged", () => {
  assert.deepEqual(
    requestsOf(".xlh.").map(({ isServed }) => isServed),
    [true, false, false, false, true],
  );
});

test("an outage lasts until a request is served, and scattered failures are none", () => {
  assert.deepEqual(outagesOf(requestsOf(".x.xx..")), []);
  assert.deepEqual(outagesOf(requestsOf(".xlh..xxxxx.")), [0.3, 0.5]);
  assert.deepEqual(outagesOf(requestsOf("..xxxxx")), [0.4]);
});

test("a write is lost if it was acknowledged, however late, and is not stored", () => {
  assert.deepEqual(lostWrites(requestsOf("..lxh"), new Set([0])), [1, 2]);
});
