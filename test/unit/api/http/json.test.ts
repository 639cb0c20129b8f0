import assert from "node:assert/strict";
import { test } from "node:test";
import { jsonBytes } from "../../../../src/api/http/json.ts";

const written = async (value: unknown) => Buffer.concat(await jsonBytes(value)).toString();

test("documents are written as JSON.stringify writes them, however long", async () => {
  const entry = { Id: "é", Empty: undefined, Null: null, List: [1, undefined], At: new Date(0) };
  const long = Array.from({ length: 1_000 }, (_, index) => ({ ...entry, index }));
  const values = [null, "text", [], {}, entry, [entry], long, { A: 1, None: undefined, Long: long, B: [] }];
  for (const value of values) assert.equal(await written(value), `${JSON.stringify(value)}\n`);
});

test("writing a long list yields to the event loop", async () => {
  const long = Array.from({ length: 60_000 }, (_, index) => ({ name: `c${index}`, text: "x".repeat(300) }));
  let turns = 0;
  const timer = setInterval(() => turns++, 1);
  const parts = await jsonBytes(long);
  clearInterval(timer);
  assert.ok(parts.length > 100);
  assert.ok(turns > 1, `${turns} turns`);
  const gone = AbortSignal.abort(new Error("client disconnected"));
  await assert.rejects(jsonBytes(long, gone), /client disconnected/);
});
