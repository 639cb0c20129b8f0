/**
 * Keys, states and policies of encrypted networks: compatible with Docker, rotated without a gap, and failing closed.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { XfrmPolicy, XfrmState } from "../../../../src/kernel/types.ts";
import {
  type IpsecKey,
  type PlannedIpsec,
  planIpsec,
  policyId,
  REQID,
  spiOf,
  stateId,
} from "../../../../src/network/plan/ipsec.ts";
import {
  type ActualIpsec,
  describeIpsec,
  diffIpsec,
  type IpsecStep,
  performAll,
  RENEWED_AFTER,
} from "../../../../src/network/reconcile/ipsec.ts";
import { dropped, hostKeysOf, statOf } from "../../../../src/network/datapath/encryption-stats.ts";

const own = { dataPathAddress: "192.0.2.1", dataPathPort: 4789 };
const key = (n: number): IpsecKey => ({ key: Buffer.alloc(16, n), lamportTime: BigInt(1000 + n) });
const ring = (first: number) => [key(first + 2), key(first), key(first + 1)];

test("SPIs are those of Docker's nodes", () => {
  for (const [src, dst, there, back] of [
    ["192.168.1.10", "192.168.1.11", 0x1ec1026d, 0x3df4a529],
    ["2001:db8::a", "2001:db8::b", 0x47b0b229, 0x25b76f4d],
  ] as const) {
    assert.equal(spiOf(src, dst, 12345n), there);
    assert.equal(spiOf(dst, src, 12345n), back);
    // Docker's tag has 32 bits.
    assert.equal(spiOf(src, dst, 12345n + 2n ** 32n), there);
  }
});

test("each host has three inbound keys and sends with the middle one, whose salt is the SPI", () => {
  const { hosts } = planIpsec(own, ring(1), ["192.0.2.2", "192.0.2.1", "2001:db8::1"]);
  assert.ok(hosts);
  const spi = spiOf("192.0.2.1", "192.0.2.2", 1002n);
  const inbound = [1, 2, 3].map((n) => spiOf("192.0.2.2", "192.0.2.1", BigInt(1000 + n)));
  assert.deepEqual(
    [...hosts.states.values()].map((state) => [state.src, state.dst, state.spi]),
    [...inbound.map((one) => ["192.0.2.2", "192.0.2.1", one]), ["192.0.2.1", "192.0.2.2", spi]],
  );
  assert.equal(
    [...hosts.states.values()].at(-1)?.key.toString("hex"),
    "02".repeat(16) + spi.toString(16).padStart(8, "0"),
  );
  assert.deepEqual(
    [...hosts.policies.values()].map(({ dst, action }) => [dst, action]),
    [["192.0.2.2", { spi, reqid: REQID }]],
  );
});

/** A fake of the kernel's XFRM state that rejects what the real one would. */
class Kernel implements ActualIpsec {
  readonly states = new Map<string, XfrmState>();
  readonly policies = new Map<string, XfrmPolicy>();
  /** After each step: what becomes of a packet to this host. */
  readonly seen = new Map<string, Set<string>>();

  policyTo(dst: string): XfrmPolicy | undefined {
    return [...this.policies.values()].find((policy) => policy.dst === dst);
  }

  /** Sends so many packets to a host. */
  use(dst: string, packets: number) {
    for (const [id, state] of this.states) if (state.dst === dst) this.states.set(id, { ...state, sent: packets });
  }

  take(steps: readonly IpsecStep[]) {
    for (const step of steps) {
      if ("policy" in step) {
        if (step.do === "set ipsec policy") this.policies.set(policyId(step.policy), step.policy);
        else this.policies.delete(policyId(step.policy));
      } else if (step.do === "add ipsec state") {
        const id = stateId(step.state);
        assert.equal(this.states.has(id), step.replaces, describeIpsec(step));
        this.states.set(id, { ...step.state, reqid: REQID, sent: 0, packets: 0 });
      } else this.states.delete(stateId(step.state));
      for (const dst of this.seen.keys()) this.seen.get(dst)?.add(this.fate(dst));
    }
  }

  fate(dst: string): string {
    const policy = this.policyTo(dst) ?? this.policyTo("any");
    if (!policy) return "clear";
    if (policy.action === "block") return "dropped";
    return this.states.has(stateId({ dst, spi: policy.action.spi })) ? "encrypted" : "dropped";
  }
}

function follow(kernel: Kernel, plan: PlannedIpsec | undefined) {
  const steps = diffIpsec(plan, kernel);
  kernel.take(steps);
  assert.deepEqual(diffIpsec(plan, kernel).map(describeIpsec), [], "nothing is left to do");
  return steps.map(describeIpsec);
}

test("no plaintext is ever sent to a new host, and a removed host leaves nothing behind", () => {
  const kernel = new Kernel();
  follow(kernel, planIpsec(own, ring(1), []));
  kernel.seen.set("192.0.2.2", new Set());
  follow(kernel, planIpsec(own, ring(1), ["192.0.2.2"]));
  assert.deepEqual([...(kernel.seen.get("192.0.2.2") ?? [])], ["dropped", "encrypted"]);
  follow(kernel, planIpsec(own, ring(1), []));
  assert.equal(kernel.fate("192.0.2.2"), "dropped");
  assert.equal(kernel.states.size, 0);
  follow(kernel, undefined);
  assert.equal(kernel.policies.size, 0);
});

test("a rotation drops no packet, and hosts one rotation apart can communicate", () => {
  const [here, there] = [new Kernel(), new Kernel()];
  const other = { ...own, dataPathAddress: "192.0.2.2" };
  const plans = (first: number) =>
    [planIpsec(own, ring(first), ["192.0.2.2"]), planIpsec(other, ring(first), ["192.0.2.1"])] as const;
  follow(here, plans(1)[0]);
  follow(there, plans(1)[1]);
  const hears = (kernel: Kernel, by: Kernel, dst: string) => {
    const policy = by.policyTo(dst);
    assert.ok(policy && policy.action !== "block");
    return [...kernel.states.values()].some(
      (state) => state.dst === dst && policy.action !== "block" && state.spi === policy.action.spi,
    );
  };
  for (let first = 2; first < 12; first++) {
    here.seen.set("192.0.2.2", new Set());
    follow(here, plans(first)[0]);
    assert.deepEqual([...(here.seen.get("192.0.2.2") ?? [])], ["encrypted"]);
    assert.ok(hears(there, here, "192.0.2.2") && hears(here, there, "192.0.2.1"), "one is ahead");
    follow(there, plans(first)[1]);
  }
});

test("the previous daemon's states stay while the keys are unknown; foreign states always stay", () => {
  const kernel = new Kernel();
  follow(kernel, planIpsec(own, ring(1), ["192.0.2.2"]));
  const before = kernel.states.size;
  assert.deepEqual(diffIpsec(planIpsec(own, [], []), kernel), []);
  const vpn: XfrmState = { src: "a", dst: "b", spi: 1, key: undefined, reqid: 5, sent: 0, packets: 0 };
  const steps = diffIpsec(undefined, {
    states: new Map([...kernel.states, [stateId(vpn), vpn]]),
    policies: kernel.policies,
  });
  assert.equal(steps.filter(({ do: what }) => what === "delete ipsec state").length, before);
  assert.ok(!steps.some((step) => "state" in step && step.state.dst === "b"));
});

test("a state whose sequence numbers run out is recreated while another key substitutes", () => {
  const kernel = new Kernel();
  const plan = planIpsec(own, ring(1), ["192.0.2.2"]);
  follow(kernel, plan);
  kernel.use("192.0.2.2", RENEWED_AFTER - 1);
  assert.deepEqual(follow(kernel, plan), []);
  kernel.use("192.0.2.2", RENEWED_AFTER);
  kernel.seen.set("192.0.2.2", new Set());
  assert.equal(follow(kernel, plan).length, 5);
  assert.deepEqual([...(kernel.seen.get("192.0.2.2") ?? [])], ["encrypted"]);
  assert.equal([...kernel.states.values()].find(({ dst }) => dst === "192.0.2.2")?.sent, 0);
});

test("step descriptions contain no keys", () => {
  const text = diffIpsec(planIpsec(own, ring(1), ["192.0.2.2"]), undefined)
    .map(describeIpsec)
    .join("\n");
  assert.match(text, /add ipsec state 192\.0\.2\.2 > 192\.0\.2\.1 0x/);
  assert.ok(!text.includes("0202020202"));
});

test("inspection shows the keys in use, lagging hosts, and dropped plaintext", () => {
  const { hosts } = planIpsec(own, ring(1), ["192.0.2.2"]);
  const old = spiOf("192.0.2.2", "192.0.2.1", 1001n);
  const states = [...(hosts?.states.values() ?? [])].map((state): XfrmState => {
    return { ...state, reqid: REQID, sent: 0, packets: state.spi === old ? 7 : 0 };
  });
  const there = new Map(states.map((state) => [stateId(state), state]));
  assert.deepEqual(hostKeysOf("192.0.2.1", "192.0.2.2", ring(1), there), { sends: "1002", receives: "1001" });
  assert.deepEqual(hostKeysOf("192.0.2.1", "192.0.2.3", ring(1), there), { sends: "", receives: "" });
  // As libnftables lists it.
  const listing = [
    { table: { family: "inet", name: "skein-sealed", handle: 1 } },
    { counter: { family: "inet", name: "refused", table: "skein-sealed", handle: 1, packets: 5, bytes: 420 } },
    { counter: { family: "inet", name: "blocked", table: "skein-sealed", handle: 2, packets: 1, bytes: 84 } },
    { set: { name: "clear6", type: "ipv6_addr", flags: ["timeout", "dynamic"] } },
    {
      set: {
        name: "clear4",
        type: "ipv4_addr",
        elem: [{ elem: { val: "192.0.2.9", expires: 3599, counter: { packets: 5, bytes: 420 } } }],
      },
    },
  ];
  const statistics = "XfrmInError             \t0\nXfrmOutPolBlock         \t12\nXfrmOutPolDead          \t3\n";
  assert.deepEqual(dropped(listing, statOf(statistics, "XfrmOutPolBlock")), {
    blocked: 13,
    refused: { total: 5, from: [{ host: "192.0.2.9", packets: 5 }] },
  });
  assert.deepEqual(dropped([], 0), { blocked: 0, refused: { total: 0, from: [] } });
});

test("with a thousand hosts, adding one and comparing all are cheap", () => {
  const hosts = Array.from({ length: 1000 }, (_, n) => `198.51.${100 + (n >> 8)}.${n & 255}`);
  const known = new Map();
  const kernel = new Kernel();
  follow(kernel, planIpsec(own, ring(1), hosts, known));
  assert.equal(kernel.states.size, 4000);
  const before = [...known.values()];
  const steps = follow(kernel, planIpsec(own, ring(1), [...hosts, "192.0.2.2"], known));
  assert.equal(steps.length, 5);
  assert.ok(before.every((plan, n) => plan === [...known.values()][n]));
});

test("a host with a colliding SPI gets no states and is reported", () => {
  const known = new Map();
  planIpsec(own, ring(1), ["192.0.2.2"], known);
  // Real addresses with one hash are rare: here one stands for the other.
  known.set("192.0.2.3", known.get("192.0.2.2"));
  const { hosts } = planIpsec(own, ring(1), ["192.0.2.2", "192.0.2.3"], known);
  assert.deepEqual(hosts?.colliding, ["192.0.2.3"]);
  assert.equal(hosts?.states.size, 4);
});

test("in-flight packets are sent before their key is deleted; a failed step does not stop the rest", async () => {
  const kernel = new Kernel();
  follow(kernel, planIpsec(own, ring(1), ["192.0.2.2"]));
  const done: { step: IpsecStep; isLate: boolean }[] = [];
  let isLate = false;
  const perform = (step: IpsecStep) => {
    done.push({ step, isLate });
    // Timers fire in order, so this one precedes the end of any longer pause.
    if (step.do === "set ipsec policy")
      setTimeout(() => {
        isLate = true;
      }, 90);
    if (done.length === 1) throw new Error("no room");
  };
  const steps = diffIpsec(planIpsec(own, ring(2), ["192.0.2.2"]), kernel);
  assert.deepEqual(await performAll({ perform }, steps), ["no room"]);
  assert.deepEqual(
    done.map(({ step }) => step),
    steps,
  );
  const turned = done.findLast(({ step }) => step.do === "set ipsec policy");
  const gone = done.find(({ step }) => step.do === "delete ipsec state");
  assert.ok(turned && !turned.isLate && gone?.isLate);
});
