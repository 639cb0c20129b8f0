/**
 * A test host: a network controller in its own process, inside a namespace. Commands arrive on stdin as JSON lines
 * ({"id", "method", "args"}), and responses go to stdout. Sets and maps are sent as arrays.
 */
import { execFileSync } from "node:child_process";
import { createInterface } from "node:readline";
import { mock } from "node:test";
import { messageOf } from "../../../src/base/errors.ts";
import { createLogger } from "../../../src/base/log.ts";
import { missingFeature, rejectionOf } from "../../../src/kernel/feature.ts";
import { openRtnl } from "../../../src/kernel/rtnl.ts";
import type { Rtnl } from "../../../src/kernel/types.ts";
import { createNetworkController } from "../../../src/network/controller.ts";
import { capabilityTrials } from "../../../src/network/support/capabilities.ts";
import { hold } from "../../support/wait.ts";

const [stateDir = "", netnsDir = "", resolvConf = "", resolverDir = "", rejected = "", settings = "{}"] =
  process.argv.slice(2);
const log = createLogger((line) => process.stderr.write(`${line}\n`), "info");
const missing = capabilityTrials({
  feature: missingFeature,
  rules: (script) =>
    rejected && RegExp(rejected).test(script) ? "Error: Could not process rule" : rejectionOf(script),
});
const controller = await createNetworkController({
  stateDir,
  netnsDir,
  resolverDir,
  resolvConf,
  missing,
  log,
  ...JSON.parse(settings),
});
const drift: unknown[] = [];
controller.events.on((event) => {
  if (event.kind === "drift") drift.push(event);
});

interface Key {
  readonly key: string;
  readonly lamportTime: string;
}
const keysOf = (keys: unknown) =>
  (keys as Key[]).map((k) => ({ key: Buffer.from(k.key, "hex"), lamportTime: BigInt(k.lamportTime) }));

/** Methods whose arguments or results JSON cannot represent. */
const special: Record<string, (args: unknown[]) => unknown> = {
  restore: ([alive]) => controller.restore(new Set(alive as string[])),
  setLoadBalancers: ([entries]) => controller.setLoadBalancers(new Map(entries as [string, string][])),
  setKeys: ([gossip, ipsec = []]) => controller.setKeys({ gossip: keysOf(gossip), ipsec: keysOf(ipsec) }),
  countTraffic: ([asker, ids]) => controller.countTraffic(String(asker), new Set(ids as string[])),
  /** Starts several calls in one event-loop iteration. Returns each one's error, or "" on success. */
  together: (calls) =>
    Promise.all(
      (calls as [string, ...unknown[]][]).map(([method, ...args]) => called(method, args).then(() => "", messageOf)),
    ),
  /** Makes a call while resyncs run, and starts it this many promise callbacks after the first. */
  duringResyncs: async ([delay, method, ...args]) => {
    const resyncs = Promise.all([controller.reconcile(), controller.reconcile()]);
    for (let turn = 0; turn < Number(delay); turn++) await undefined;
    await Promise.all([called(String(method), args), resyncs]);
  },
  /**
   * Makes the first call, and holds its deletion of a link of this kind open, before or after the kernel's part.
   * Meanwhile the other calls get as far as they can.
   */
  duringRemoval: async ([kind, when, ...calls]) => {
    const [removal, ...others] = (calls as [string, ...unknown[]][]).map(
      ([method, ...args]) =>
        () =>
          called(method, args),
    );
    const held = Promise.withResolvers<void>();
    const released = Promise.withResolvers<void>();
    using rtnl = openRtnl();
    const prototype: Rtnl = Object.getPrototypeOf(rtnl);
    const { delLink } = prototype;
    const patched = mock.method(prototype, "delLink", async function (this: Rtnl, index: number) {
      if (this.link(index)?.kind !== kind) return await delLink.call(this, index);
      patched.mock.restore();
      if (when === "after") await delLink.call(this, index);
      held.resolve();
      await released.promise;
      if (when === "before") await delLink.call(this, index);
    });
    const removing = removal?.();
    await held.promise;
    const running = Promise.all(others.map((call) => call()));
    await Promise.race([running, hold("the removal is held open", 1_000)]).finally(released.resolve);
    await Promise.all([removing, running]);
  },
  /** Returns after the timers that are due within this time, however late they fire. */
  runTimers: ([ms]) => hold("timers fire in order", Number(ms)),
  drift: () => drift.splice(0),
  /**
   * Inspects the network. With a command, it runs that in a namespace first and inspects before the drift can be
   * repaired.
   */
  look: ([pin, command]) => {
    if (pin) execFileSync("nsenter", [`--net=${netnsDir}/${pin}`, "sh", "-c", String(command)]);
    return controller.view.networks();
  },
  repairs: () => controller.view.repairs(),
  gossip: () => controller.view.gossip(),
  knownHosts: async () => ({
    probed: (await controller.view.gossipPorts([])).peers.map(({ address }) => address),
    listed: (await controller.view.networks()).flatMap(({ hosts = [] }) => hosts.map(({ address }) => address)),
  }),
  refusedTunnels: () => controller.view.refusedTunnels(),
  trace: ([id, to]) =>
    controller
      .prober({ frozenSockets: async () => new Set(), setupOf: () => ({}), hostname: () => "h1" })
      .then(({ plan }) =>
        plan(
          { place: String(id), from: "c1", to: String(to), hosts: {}, isIpv6: false, port: 0, isUdp: false },
          AbortSignal.timeout(5_000),
        ),
      ),
  stop: async () => {
    await controller[Symbol.asyncDispose]();
    setImmediate(() => process.exit(0));
  },
};

const called = async (method: string, args: unknown[]): Promise<unknown> =>
  special[method]
    ? await special[method](args)
    : await (controller as unknown as Record<string, (...a: unknown[]) => unknown>)[method]?.(...args);

const respond = (message: unknown) => process.stdout.write(`${JSON.stringify(message)}\n`);
createInterface({ input: process.stdin }).on("line", (line) => {
  const { id, method, args } = JSON.parse(line) as { id: number; method: string; args: unknown[] };
  void (async () => {
    try {
      const started = performance.now();
      const result = await called(method, args);
      respond({ id, result: result ?? null, ms: performance.now() - started });
    } catch (error) {
      respond({ id, error: messageOf(error) });
    }
  })();
});
respond({ ready: true });
