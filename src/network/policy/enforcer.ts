/**
 * Enforces network policy on this host: supplies its tables to the plans, and applies label changes to running tasks.
 * `members.ts` defines the terms judged, closed and restricted.
 */
import { isDeepStrictEqual } from "node:util";
import { memoizeLast } from "../../base/collections/memo.ts";
import { forbidden, messageOf } from "../../base/errors.ts";
import { plainIp } from "../../base/net/address.ts";
import type { Workload } from "../../base/policy/identity.ts";
import { noPolicy } from "../../base/policy/labels.ts";
import type { PolicySubject } from "../../base/policy/verdict.ts";
import { sleep } from "../../base/time/clock.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import type { SandboxDns } from "../dns/sandbox-dns.ts";
import { dualStack } from "../drivers/overlay.ts";
import { type Attached, attachedTo } from "../plan/inputs.ts";
import type { PlannedTable } from "../plan/nft-table.ts";
import {
  type EndpointState,
  type NamespaceKey,
  type NetworkState,
  overlayKey,
  type SandboxState,
  sandboxKey,
} from "../state.ts";
import type { SandboxPolicy } from "../types.ts";
import { type CallerRecord, CallerSets } from "./callers.ts";
import { acceptedConnections, closeInbound, closeOutbound } from "./connections.ts";
import { egressTables } from "./egress.ts";
import { filterTable, replyOnlyTable } from "./filter.ts";
import { guardTable } from "./guards.ts";
import {
  hasEgressRules,
  isClosed,
  isJudged,
  isRestricted,
  needsGuards,
  sandboxSubject,
  trustsEntryNodes,
  workloadOf,
} from "./members.ts";
import type { OutsideNames } from "./outside-names.ts";
import { bridgeTracking } from "./tracking.ts";

/** How long closing connections waits for the addresses of newly listed names. */
const PREFETCH_TIMEOUT_MS = 1_000;
/** A reply in flight can recreate a deleted conntrack entry, so connections are checked again after this delay. */
const RECHECK_DELAY_MS = 500;

const recordOf = memoizeLast(
  ({ mac, ipv4 }: EndpointState, workload: Workload | undefined): CallerRecord => ({
    mac,
    address: plainIp(ipv4),
    ...(workload && { workload }),
  }),
);
const recordsOf = (local: readonly Attached[]): CallerRecord[] =>
  local.map(({ sandbox, endpoint }) => recordOf(endpoint, workloadOf(sandbox)));

export class PolicyEnforcer {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #dns: SandboxDns;
  readonly #names: OutsideNames;
  readonly #callers = new WeakMap<NetworkState, CallerSets>();
  /** The clients of published ports that were connected when a sandbox got egress rules; see `replyOnlyTable`. */
  readonly #earlierClients = new WeakMap<SandboxState, readonly string[]>();
  /** A sandbox's previous rules, kept until a change of its labels has been applied completely. */
  readonly #pending = new WeakMap<SandboxState, PolicySubject>();
  /** The namespaces whose connections are about to be checked. */
  readonly #repaired = new Set<NamespaceKey>();
  readonly #closing = new AbortController();

  constructor(core: Core, cluster: GossipCluster, dns: SandboxDns, names: OutsideNames) {
    this.#core = core;
    this.#cluster = cluster;
    this.#dns = dns;
    this.#names = names;
  }

  /** Throws unless the sandbox's policy can be enforced on this network. */
  admit(sandbox: SandboxState, network: NetworkState): void {
    if (!isJudged(sandbox, network) && !hasEgressRules(sandbox) && sandboxSubject(sandbox).policy.from.length === 0)
      return;
    const { driver, name, ipam } = network.spec;
    const refuse = (why: string) => forbidden(`network policy cannot be enforced on network ${name}: ${why}`);
    if (driver !== "overlay") throw refuse("it is not an overlay network");
    if (ipam.config.filter(({ subnet }) => !subnet.includes(":")).length > 1)
      throw refuse("it has several IPv4 subnets");
    const missing = this.#core.missing("policy");
    if (missing) throw refuse(missing.text);
  }

  overlayTables(network: NetworkState): PlannedTable[] {
    const { id, ingress } = network.spec;
    const local = attachedTo(this.#core.world, id).filter(({ endpoint }) => endpoint.outerName !== "");
    const judged = local.filter(({ sandbox }) => isJudged(sandbox, network));
    const restricted = local.filter(({ sandbox }) => isRestricted(sandbox));
    // A task that is closed on any network is guarded on ingress too, where its own rules admit only IPv4 for its
    // published ports.
    const closed = local.filter(({ sandbox }) =>
      ingress ? this.#closedOn(sandbox).length > 0 : isClosed(sandbox, network),
    );
    const isEveryPort = needsGuards(this.#core, network, this.#cluster.hasClosedPeers(id));
    if (judged.length === 0) this.#callers.delete(network);
    const guardsContainers =
      ingress && (this.#cluster.hasClosedPeers(id) || local.some(({ endpoint }) => trustsEntryNodes(endpoint)));
    const containers = local.filter(({ sandbox }) => sandbox.kind === "container");
    const senders = isEveryPort ? local : guardsContainers ? containers : restricted;
    const isGuarded = isEveryPort || closed.length + senders.length > 0;
    if ((!isGuarded && judged.length === 0) || this.#core.missing("guards")) return [];

    const tables = isGuarded ? [guardTable(network, { senders, isEveryPort, closed, restricted })] : [];
    // A host that cannot enforce policy has no judged tasks, but still guards its ports.
    const family = !this.#core.missing("policy") && bridgeTracking();
    if (family && ingress && restricted.length > 0) {
      const clients = restricted.flatMap(({ sandbox }) => this.#earlierClients.get(sandbox) ?? []);
      tables.push(replyOnlyTable(family, restricted, clients));
    }
    if (family && judged.length > 0) {
      const sets = this.#callers.get(network) ?? new CallerSets(dualStack(network.spec));
      this.#callers.set(network, sets);
      const lists = [this.#cluster.remotePeers(id), recordsOf(local)];
      tables.push(filterTable(family, network, judged, (callers) => sets.parts(callers, lists)));
    }
    return tables;
  }

  hostTables(): PlannedTable[] {
    const judged: Attached[] = [];
    for (const sandbox of this.#core.sandboxes.values()) {
      const endpoint = hasEgressRules(sandbox) && gatewayEndpoint(sandbox);
      if (endpoint) judged.push({ sandbox, endpoint });
    }
    if (judged.length > 0 && this.#core.missing("policy")) return [];
    return egressTables(judged, (service) => this.#names.learned.of(service));
  }

  /**
   * Changes a sandbox's policy. Resolves when the new rules are in the kernel and the connections that they refuse are
   * closed.
   */
  async set(sandboxId: string, policy: SandboxPolicy): Promise<void> {
    const core = this.#core;
    await core.locks.run(sandboxKey(sandboxId), async () => {
      const sandbox = core.sandboxes.get(sandboxId);
      if (!sandbox || (isDeepStrictEqual(sandbox.policy, policy) && !this.#pending.has(sandbox))) return;
      const before = this.#pending.get(sandbox) ?? sandboxSubject(sandbox);
      const overlays = this.#networksOf(sandbox);
      for (const { network } of overlays) this.admit({ ...sandbox, policy }, network);
      this.#pending.set(sandbox, before);
      sandbox.policy = policy;
      for (const { endpoint } of overlays) this.#cluster.publish(sandbox, endpoint);
      await this.#dns.ensure(sandbox);
      await core.settle(["host", ...overlays.map(({ network }) => overlayKey(network.spec.id))], "change");
      core.store.saveSandbox(sandbox);
      if (before.policy.to.length === 0 || before.policy.audit) await this.#keepEarlierClients(sandbox);
      await Promise.all([
        this.#closeInbound(sandbox),
        this.#prefetch(sandbox).then(() => this.#closeOutbound(sandbox, before)),
      ]);
      this.#pending.delete(sandbox);
      this.#inBackground(async () => {
        await sleep(core.clock, RECHECK_DELAY_MS, this.#closing.signal);
        await this.#closeInbound(sandbox);
      });
    });
  }

  /**
   * Applies policy to a new endpoint. Call this before the container starts, so that the flows of the address's
   * previous owner do not pass as established.
   */
  async joined(sandbox: SandboxState, { role }: EndpointState): Promise<void> {
    // Update the host's tables for a closed task, which may have no endpoint on the host that would trigger that.
    if (this.#closedOn(sandbox).length > 0) await this.#core.settle(["host"], "tables");
    if (role === "gateway") await this.#closeOutbound(sandbox, { ...sandboxSubject(sandbox), policy: noPolicy });
  }

  /** Completes the label changes that the previous daemon was applying when it stopped. */
  restore(): void {
    this.#inBackground(async () => {
      for (const sandbox of [...this.#core.sandboxes.values()]) {
        await this.#keepEarlierClients(sandbox);
        await this.#closeInbound(sandbox);
        await this.#closeOutbound(sandbox, sandboxSubject(sandbox));
      }
    });
  }

  /** Closes the forbidden connections that were opened while a namespace's tables were missing or altered. */
  repaired(key: NamespaceKey): void {
    if (this.#repaired.has(key)) return;
    this.#repaired.add(key);
    this.#inBackground(async () => {
      // The delay lets a connection that is being opened get its socket, and coalesces further repairs with this one.
      await sleep(this.#core.clock, RECHECK_DELAY_MS, this.#closing.signal);
      this.#repaired.delete(key);
      const close = async (sandbox: SandboxState) => {
        if (key === "host") await this.#closeOutbound(sandbox, { ...sandboxSubject(sandbox), policy: noPolicy });
        else await this.#closeInbound(sandbox);
      };
      for (const sandbox of [...this.#core.sandboxes.values()]) {
        const isOn = sandbox.endpoints.some(({ networkId }) => overlayKey(networkId) === key);
        // The lock waits for a label change that is still resolving its names.
        if (key === "host" ? isRestricted(sandbox) : isOn)
          await this.#core.locks.run(sandboxKey(sandbox.id), () => close(sandbox));
      }
    });
  }

  close(): void {
    this.#closing.abort();
    this.#names.close();
  }

  #inBackground(work: () => Promise<void>): void {
    work().catch((error) => {
      if (this.#closing.signal.aborted) return;
      this.#core.log.warn("failed to close connections that policy does not allow", { error: messageOf(error) });
    });
  }

  #networksOf({ endpoints }: SandboxState): { endpoint: EndpointState; network: NetworkState }[] {
    return endpoints.flatMap((endpoint) => {
      const network = this.#core.networks.get(endpoint.networkId);
      return network && endpoint.role === "user" ? { endpoint, network } : [];
    });
  }

  #closedOn(sandbox: SandboxState) {
    return this.#networksOf(sandbox).filter(({ network }) => isClosed(sandbox, network));
  }

  async #keepEarlierClients(sandbox: SandboxState): Promise<void> {
    const ingress = isRestricted(sandbox) && this.#networksOf(sandbox).find(({ network }) => network.spec.ingress);
    if (!ingress) return;
    const clients = acceptedConnections(this.#core, sandbox, ingress.endpoint).filter(({ dst }) => !dst.includes(":"));
    this.#earlierClients.set(
      sandbox,
      clients.map(({ dst, dstPort }) => `${dst} . ${dstPort}`),
    );
    await this.#core.settle([overlayKey(ingress.network.spec.id)], "tables");
  }

  async #prefetch(sandbox: SandboxState): Promise<void> {
    const forward = hasEgressRules(sandbox) && this.#dns.trustedForwarder(sandbox);
    if (!forward) return;
    const timeout = sleep(this.#core.clock, PREFETCH_TIMEOUT_MS, this.#closing.signal).catch(() => {});
    await Promise.race([this.#names.prefetch(sandbox, forward), timeout]);
  }

  async #closeInbound(sandbox: SandboxState): Promise<void> {
    for (const { endpoint, network } of this.#closedOn(sandbox)) {
      const { id } = network.spec;
      const callers = [...this.#cluster.remotePeers(id), ...recordsOf(attachedTo(this.#core.world, id))];
      await closeInbound(this.#core, sandbox, endpoint, network, callers);
    }
  }

  async #closeOutbound(sandbox: SandboxState, before: PolicySubject): Promise<void> {
    const endpoint = isRestricted(sandbox) && gatewayEndpoint(sandbox);
    if (endpoint) await closeOutbound(this.#core, sandbox, endpoint, this.#names.learned, before);
  }
}

const gatewayEndpoint = ({ endpoints }: SandboxState) => endpoints.find(({ role }) => role === "gateway");
