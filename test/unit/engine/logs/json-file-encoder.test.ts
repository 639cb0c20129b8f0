import assert from "node:assert/strict";
import { test } from "node:test";
import { LineBatch } from "../../../../src/engine/logs/json-file-encoder.ts";
import { MAX_LINE } from "../../../../src/engine/logs/lines.ts";
import { random } from "../../../support/random.ts";

const AT = 1_700_000_000_000;
const line = (data: Buffer, at = AT, partial = false) => ({ stream: "stderr" as const, data, partial, at });
const asGo = (text: string) =>
  JSON.stringify(text).replace(/[<>&\u2028\u2029]/g, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);

test("arbitrary bytes are encoded as Go's encoding/json encodes them", () => {
  const below = random(7);
  const parts = ["word ", '"', "\\", "<", "é", "€", "\u2027", "\u2028", "\u2029", "😀"].map((text) =>
    Buffer.from(text),
  );
  const any = () => {
    const part = parts[below(parts.length)] ?? Buffer.alloc(0);
    return [part, part, part, part.subarray(0, -1), Buffer.from([below(256)])][below(5)] ?? part;
  };
  const worst = [0, 0xff, 0x3c].flatMap((byte) => Array(3).fill(Buffer.alloc(MAX_LINE, byte)));
  const texts = [...worst, ...Array.from({ length: 3000 }, () => Buffer.concat(Array.from({ length: below(8) }, any)))];
  const batch = new LineBatch({ tag: "é" });
  const expected = texts.map((data, index) => {
    const partial = below(4) === 0;
    batch.add(line(data, AT + index * 1000, partial));
    const time = new Date(AT + index * 1000).toISOString().replace(".000", "");
    return `{"log":${asGo(`${data}${partial ? "" : "\n"}`)},"stream":"stderr","attrs":{"tag":"é"},"time":"${time}"}\n`;
  });
  assert.ok(batch.take().equals(Buffer.from(expected.join(""))));
});

test("each line has a later time than the last, also while the clock is behind for a million lines", () => {
  const batch = new LineBatch({});
  const timeOf = (at: number) => {
    batch.add(line(Buffer.alloc(0), at));
    return JSON.parse(batch.take().toString()).time.slice(17);
  };
  assert.deepEqual(
    [0, 0, 120, 120, 999].map((ms) => timeOf(AT + ms)),
    ["20Z", "20.000000001Z", "20.12Z", "20.120000001Z", "20.999Z"],
  );
  const early = line(Buffer.alloc(0));
  for (let n = 0; n < 999_998; n++) {
    batch.add(early);
    batch.take();
  }
  assert.deepEqual([timeOf(AT), timeOf(AT), timeOf(AT)], ["20.999999999Z", "21Z", "21.000000001Z"]);
});
