/**
 * Rotates the root CA with several managers while clients write through each of them. The next rotation and the next
 * renewal must find managers whose etcd trusts the new root. The long form makes more rotations and uses
 * three managers. A rotation lasts as long as a rolling restart of the managers' etcd.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { after, before, describe, it } from "node:test";
import { isLong, roundCount } from "../support/long-form.ts";
import { despiteErrors, eventually, hold } from "../support/wait.ts";
import { ManagerHost } from "./support/managers.ts";

const skip = spawnSync("etcd", ["--version"]).error ? "needs etcd" : false;
const rotations = roundCount(2, 10);

const done = (work: Promise<unknown>) => work.then(() => true);

describe("root rotation under several managers", { skip }, () => {
  const managers: ManagerHost[] = [];

  before(async () => {
    for (let i = 0; i < (isLong ? 3 : 2); i++) managers.push(await ManagerHost.start());
    const [first, ...others] = managers;
    assert.ok(first);
    await first.child.ask("init");
    const { manager: token } = await first.cluster();
    for (const other of others) {
      await other.child.ask("join", { remote: first.addr, token });
      await eventually(
        "it votes",
        despiteErrors(async () => (await first.nodes()).some(({ id }) => other.credentials().certPem && id)),
      );
    }
    await eventually(
      "the last manager lists all nodes",
      despiteErrors(async () => (await others.at(-1)?.nodes())?.length === managers.length),
    );
  });

  after(() => Promise.all(managers.map((manager) => manager.end())));

  it("each manager writes after each rotation", async (t) => {
    const [first] = managers;
    assert.ok(first);
    const roots = new Set([(await first.cluster()).root.certPem]);
    const written = { ok: 0, refused: 0 };
    const reasons = new Set<string>();
    let over = false;
    const writers = managers.map(async ({ child }, at) => {
      for (let n = 0; !over; n++) {
        await child.ask("write", `w-${at}-${n}`).then(
          () => written.ok++,
          (error) => {
            written.refused++;
            reasons.add(error.message.split("\n")[0]);
          },
        );
        await hold("the pace of the writes", 50);
      }
    });
    try {
      for (let round = 1; round <= rotations; round++) {
        await eventually(
          "a rotation begins",
          despiteErrors(() => done(first.child.ask("rotateRoot"))),
        );
        await eventually(
          "it ends",
          despiteErrors(async () => !(await first.child.ask<boolean>("rotating"))),
        );
        roots.add((await first.cluster()).root.certPem);
        for (const [at, { child }] of managers.entries()) {
          // A write that a change of leader interrupts may leave its secret, so each attempt has its own name.
          let attempts = 0;
          await eventually(
            `manager ${at} writes`,
            despiteErrors(() => done(child.ask("write", `after-${round}-${at}-${attempts++}`))),
          );
        }
      }
    } finally {
      over = true;
      await Promise.all(writers);
    }
    assert.equal(roots.size, rotations + 1);
    // A write may coincide with a leadership transfer.
    const summary = [`${written.ok} written, ${written.refused} refused`, ...reasons].join("\n");
    t.diagnostic(summary);
    assert.ok(written.refused < written.ok / 4, summary);
  });
});
