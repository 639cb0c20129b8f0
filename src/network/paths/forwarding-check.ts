/**
 * Checks that this host forwards packets for its containers, for `skein doctor`. Another node sends a SYN to published
 * ports, and one is sent outwards from a container's namespace. The host traces each through all its rules and then drops
 * it, so none reaches an application or leaves the host.
 */
import { randomInt } from "node:crypto";
import { sleep } from "../../base/time/clock.ts";
import { GOSSIP_PORT } from "../../base/net/tcp-probe.ts";
import type { Core } from "../core.ts";
import type { ForwardingCheck, PortInfo } from "../inspect/types.ts";
import { egressRoute } from "../plan/inputs.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import { hasEgressRules } from "../policy/members.ts";
import { forwardingSysctls } from "../reconcile/forwarding.ts";
import { sandboxKey } from "../state.ts";
import { dropSettings, foreignTables } from "../probes/host-facts.ts";
import { openNamespace } from "../probes/places.ts";
import { MAX_TOKEN } from "../trace/protocol.ts";
import { traceRules } from "../probes/rule-trace.ts";
import { sendProbe } from "../probes/sender.ts";
import { MAX_KNOCKS, type PeerProbes } from "./peer-probes.ts";

const OUTBOUND = MAX_KNOCKS;
/** Where the outbound probe is routed if there is no other node (RFC 5737). */
const NOWHERE = "192.0.2.1";
/** The peer's response and its probes may take different ways. */
const SETTLE_MS = 100;
const MAX_HELPERS = 2;

const isServedEverywhere = (one: PortInfo): boolean =>
  one.protocol === "tcp" &&
  (one.kind === "mesh"
    ? !one.addresses && one.backends.some(({ share }) => share > 0)
    : one.addresses.includes("0.0.0.0"));

export async function checkForwarding(
  core: Core,
  probes: Pick<PeerProbes, "knock">,
  published: readonly PortInfo[],
  peers: readonly { readonly node: string; readonly nodeAddress: string }[],
): Promise<ForwardingCheck> {
  const ports = [...new Set(published.filter(isServedEverywhere).map(({ port }) => port))].slice(0, MAX_KNOCKS);
  const sender = core.sandboxes
    .values()
    .find(
      (one) =>
        one.kind === "container" &&
        core.namespaces.find(sandboxKey(one.id)) &&
        !hasEgressRules(one) &&
        egressRoute(core.world, one),
    );
  if (ports.length === 0 && !sender) return { probes: [], isOff: false };
  using scope = new DisposableStack();
  const host = scope.use(openNamespace(core, "host"));
  const isOff = dropSettings(host)[forwardingSysctls.ip] === "0";
  const token = randomInt(1, MAX_TOKEN);
  const read = traceRules(scope, host, { token, isDryRun: true });
  if (!read) return { probes: [], isOff };

  if (sender) {
    const address = peers.find(({ nodeAddress }) => !nodeAddress.includes(":"))?.nodeAddress ?? NOWHERE;
    const options = { token, timeoutMs: 1, clock: core.clock, signal: new AbortController().signal };
    const ns = scope.use(openNamespace(core, sandboxKey(sender.id)));
    await sendProbe(ns, { index: OUTBOUND, place: "", protocol: "tcp", address, port: GOSSIP_PORT }, options);
  }
  let from = "";
  for (const { node, nodeAddress } of ports.length > 0 ? peers.slice(0, MAX_HELPERS) : []) {
    if (from === "" && (await probes.knock(node, ports, token))) from = nodeAddress;
  }
  await sleep(core.clock, SETTLE_MS);
  const { seen, passed, drops } = read();
  const untraced = foreignTables(host, core.namespaces.host.nft).filter((name) => name.startsWith("iptables-legacy"));
  const results = [...seen].flatMap((index): ForwardingCheck["probes"] => {
    const probe = { port: ports[index] ?? 0, from: index === OUTBOUND ? "" : from };
    const drop = drops.find((one) => one.index === index);
    if (passed.has(index)) return [{ ...probe, passed: true }];
    // Skein's own rules refuse a port whose last task has just stopped.
    if (drop?.table.includes(` ${TABLE_PREFIX}`)) return [];
    return [
      { ...probe, passed: false, drop: drop && { table: drop.table, chain: drop.chain, rule: drop.rule }, untraced },
    ];
  });
  return { probes: results, isOff };
}
