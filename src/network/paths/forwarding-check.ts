/**
 * Checks that this host forwards packets for its containers, for `skein doctor`. Another node sends a SYN to published
 * ports, and one is sent outwards from a container's namespace. The host traces each through all its rules and then
 * drops it, so none reaches an application or leaves the host.
 */
import { randomInt } from "node:crypto";
import { plainIp } from "../../base/net/address.ts";
import { sleep } from "../../base/time/clock.ts";
import { GOSSIP_PORT } from "../../base/net/tcp-probe.ts";
import type { Core } from "../core.ts";
import type { ForwardingCheck, PortInfo } from "../inspect/types.ts";
import { parseBridge } from "../drivers/bridge.ts";
import { egressRoute } from "../plan/inputs.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import { hasEgressRules } from "../policy/members.ts";
import { forwardingSysctls } from "../reconcile/forwarding.ts";
import { sandboxKey } from "../state.ts";
import { dropSettings, legacyTables } from "../probes/host-facts.ts";
import { openNamespace } from "../probes/places.ts";
import { MAX_TOKEN } from "../trace/protocol.ts";
import { type TracedRules, traceRules } from "../probes/rule-trace.ts";
import { sendProbe } from "../probes/sender.ts";
import { MAX_KNOCKS, type PeerProbes } from "./peer-probes.ts";

const OUTBOUND = MAX_KNOCKS;
/** Where the outbound probe is routed if there is no other node (RFC 5737). */
const NOWHERE = "192.0.2.1";
/** How long to wait for a peer's probes after its response, because they may take a different route. */
const SETTLE_MS = 100;
const MAX_HELPERS = 2;
const MAX_PORTS = 8 * MAX_KNOCKS;

const isServedEverywhere = (info: PortInfo): boolean =>
  info.protocol === "tcp" &&
  (info.kind === "mesh"
    ? !info.addresses && info.backends.some(({ share }) => share > 0)
    : info.addresses.includes("0.0.0.0"));

export async function checkForwarding(
  core: Core,
  probes: Pick<PeerProbes, "knock">,
  published: readonly PortInfo[],
  peers: readonly { readonly node: string; readonly nodeAddress: string }[],
): Promise<ForwardingCheck> {
  const ports = [...new Set(published.filter(isServedEverywhere).map(({ port }) => port))].slice(0, MAX_PORTS);
  const sender = core.sandboxes
    .values()
    .find(
      (candidate) =>
        candidate.kind === "container" &&
        core.namespaces.find(sandboxKey(candidate.id)) &&
        !hasEgressRules(candidate) &&
        egressRoute(core.world, candidate),
    );
  if (ports.length === 0 && !sender) return { probes: [], isOff: false };
  using scope = new DisposableStack();
  const host = scope.use(openNamespace(core, "host"));
  const isOff = dropSettings(host)[forwardingSysctls.ip] === "0";
  const untraced = legacyTables(host);
  const check = { isOff, probes: [] as ForwardingCheck["probes"], unseen: [] as number[] };
  // No other node can send to the ports of a host behind NAT.
  let helpers = ports.length > 0 && !core.cluster?.isBehindNat ? peers.slice(0, MAX_HELPERS) : [];
  for (let at = 0; at === 0 || (at < ports.length && helpers.length > 0); at += MAX_KNOCKS) {
    const batch = ports.slice(at, at + MAX_KNOCKS);
    const token = randomInt(1, MAX_TOKEN);
    const read = traceRules(scope, host, { token, isDryRun: true });
    if (!read) break;
    if (sender && at === 0) {
      const address = peers.find(({ nodeAddress }) => !nodeAddress.includes(":"))?.nodeAddress ?? NOWHERE;
      const options = { token, timeoutMs: 1, clock: core.clock, signal: new AbortController().signal };
      const ns = scope.use(openNamespace(core, sandboxKey(sender.id)));
      await sendProbe(ns, { index: OUTBOUND, place: "", protocol: "tcp", address, port: GOSSIP_PORT }, options);
    }
    while (helpers[0] && !(await probes.knock(helpers[0].node, batch, token))) helpers = helpers.slice(1);
    await sleep(core.clock, SETTLE_MS);
    const traced = read();
    if (helpers[0]) check.unseen.push(...batch.filter((_, index) => !traced.seen.has(index)));
    for (const index of traced.seen) {
      const port = batch[index] ?? 0;
      const fate = fateOf(
        core,
        traced,
        index,
        published.filter((info) => info.port === port),
      );
      const from = (port > 0 && helpers[0]?.nodeAddress) || "";
      if (fate) check.probes.push({ port, from, ...fate, ...(!fate.passed && { untraced }) });
    }
  }
  return check;
}

function fateOf(core: Core, traced: TracedRules, index: number, owners: readonly PortInfo[]) {
  const { passed, drops, translations, restricted } = traced;
  // Another program's DNAT rule is harmless if it leads to the port's own container.
  const targets = owners.flatMap((owner) =>
    owner.kind === "container" ? `${plainIp(owner.address)}:${owner.target}` : [],
  );
  const translation = translations.find(
    (translation) =>
      translation.index === index && translation.field === "destination" && !targets.includes(translation.to),
  );
  if (translation && index !== OUTBOUND) return { passed: false, translation };
  const end = passed.get(index);
  if (end) {
    const device = index !== OUTBOUND && end.oif > 0 ? core.namespaces.host.rtnl.link(end.oif)?.name : undefined;
    return device && !leadsToContainers(core, device)
      ? { passed: false, detour: { address: end.address, device } }
      : { passed: true };
  }
  const drop = drops.find((candidate) => candidate.index === index);
  // Ignore a drop by Skein's own rules, which refuse a port whose last task has just stopped.
  if (drop?.table.includes(` ${TABLE_PREFIX}`)) return undefined;
  return {
    passed: false,
    drop: drop && { table: drop.table, chain: drop.chain, rule: drop.rule },
    ...(restricted.has(index) && { isRestricted: true }),
  };
}

const leadsToContainers = ({ namespaces, networks }: Core, device: string): boolean =>
  namespaces.host.plans.applied?.links.some(({ name }) => name === device) ||
  [...networks.values()].some(({ spec }) => spec.driver === "bridge" && parseBridge(spec).bridge === device);
