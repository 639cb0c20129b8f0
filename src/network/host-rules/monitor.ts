/**
 * Follows the host's own firewall rules. It applies the input rules to published ports, and keeps each port of the
 * routing mesh on the path that the forward rules need.
 */
import { isDeepStrictEqual } from "node:util";
import { Mutex } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { isLoopback } from "../../base/net/address.ts";
import { portKey } from "../balancer/nft-fragments.ts";
import type { HostState, MeshHost } from "../balancer/types.ts";
import type { Core } from "../core.ts";
import type { PlannedTable } from "../plan/nft-table.ts";
import type { FirewallDifference } from "../types.ts";
import { firewallDifferences, type ForwardedPort } from "./differences.ts";
import { withoutFinalDenial } from "./final-denial.ts";
import { InputFilter } from "./input/filter.ts";
import { exemptClients, judgedPorts } from "./input/ports.ts";
import { covers, type InnerEnd } from "./matches.ts";
import { type MeshEnds, type PathChooser, pathChooser } from "./mesh-path.ts";
import { HostRulesReader, ipv6Uplinks } from "./reader.ts";
import { type HostRules, noHostRules } from "./types.ts";

/**
 * The daemon's own nftables transactions can hide another program's. The rules are therefore read again after those
 * too, but at most this often.
 */
const RECHECK_INTERVAL_MS = 5_000;

/** Remembers the last result, for the same rules and an equal input. */
function cached<Input, Result>(compute: (rules: HostRules, input: Input) => Result): typeof compute {
  let last: { rules: HostRules; input: Input; result: Result } | undefined;
  return (rules, input) => {
    if (last?.rules !== rules || !isDeepStrictEqual(last.input, input))
      last = { rules, input, result: compute(rules, input) };
    return last.result;
  };
}

const endsOf = ({ bridge, sandbox, leg, ingressSubnet }: MeshHost): MeshEnds => ({
  bridge: { device: bridge, address: sandbox },
  veth: { device: leg?.device ?? "", address: ingressSubnet },
});

export class HostRulesMonitor {
  readonly #core: Core;
  readonly #reader: HostRulesReader;
  readonly #reads = new Mutex();
  readonly #chooser = cached(pathChooser);
  readonly #differences = cached((rules, [ports, bridges]: [ForwardedPort[], InnerEnd[]]) => {
    const filters = this.#core.isDenialPolicy ? rules.filters.map(withoutFinalDenial) : rules.filters;
    return firewallDifferences({ ...rules, filters }, ports, bridges);
  });
  #rules = noHostRules;
  #input = new InputFilter([]);
  #last = { at: 0, generation: -1, foreignChanges: -1 };
  #failure: string | undefined;
  #isPolling = false;
  #isClosed = false;

  constructor(core: Core) {
    this.#core = core;
    this.#reader = new HostRulesReader(core.namespaces.host.nft, core.clock);
  }

  /** Reads the host's rules, and returns whether they have changed. After a failure the previous rules stay in use. */
  read(): Promise<boolean> {
    return this.#reads.run(async () => {
      const { generation, foreignChanges } = this.#core.namespaces.host;
      if (foreignChanges !== this.#last.foreignChanges) this.#reader.noteChange();
      this.#last = { at: this.#core.clock.steady(), generation, foreignChanges };
      try {
        const rules = await this.#reader.read();
        this.#failure = undefined;
        if (isDeepStrictEqual(rules, this.#rules)) return false;
        if (!isDeepStrictEqual(rules.input, this.#rules.input)) this.#input = new InputFilter(rules.input ?? []);
        this.#rules = rules;
        return true;
      } catch (error) {
        this.#failure = messageOf(error);
        return false;
      }
    });
  }

  /**
   * Reads the rules if they may have changed, and adapts the published ports to them. It is cheap while nothing changes.
   */
  async poll(): Promise<void> {
    const { namespaces, clock } = this.#core;
    const { generation, foreignChanges } = namespaces.host;
    const isDoubtful = generation !== this.#last.generation || this.#reader.isStale || this.#failure !== undefined;
    const isDue = clock.steady() - this.#last.at >= RECHECK_INTERVAL_MS && (isDoubtful || this.#input.needsPolling);
    if (this.#isPolling || (foreignChanges === this.#last.foreignChanges && !isDue)) return;
    this.#isPolling = true;
    try {
      if (!(await this.read()) || this.#isClosed) return;
      namespaces.host.noteTableChange();
      await this.#core.settle(["host"], "tables");
    } finally {
      this.#isPolling = false;
    }
  }

  /** The table that applies the input rules, or undefined if they restrict no published port. */
  inputTable(host: HostState | undefined, mesh: MeshHost | undefined): PlannedTable | undefined {
    if (!this.#rules.input?.length) return undefined;
    return this.#input.table(judgedPorts(host, mesh), () => exemptClients(this.#core.world));
  }

  #pathOf(mesh: MeshHost): PathChooser {
    return mesh.leg ? this.#chooser(this.#rules, endsOf(mesh)) : () => undefined;
  }

  /** Takes the ports that must cross docker_gwbridge off the ingress veth. */
  withPaths(mesh: MeshHost): MeshHost {
    if (!mesh.leg) return mesh;
    const pathOf = this.#pathOf(mesh);
    const ports = mesh.leg.ports.filter(({ protocol, publishedPort }) => {
      const path = pathOf(protocol, publishedPort);
      return !path || path.keptBy;
    });
    return { ...mesh, leg: { ...mesh.leg, ports } };
  }

  /** Returns the rules whose effect differs from that under Docker. Pass `mesh` as it is before `withPaths`. */
  differences(host: HostState, mesh: MeshHost | undefined): FirewallDifference[] {
    if (this.#failure !== undefined) {
      const what = `failed to read the host's firewall rules; published ports may escape new ones: ${this.#failure}`;
      return [{ code: "check-failed", what }];
    }
    const bridges = host.bridges.flatMap(({ name, subnets }) => subnets.map((address) => ({ device: name, address })));
    const external = this.#rules.filters.length > 0 ? host.ports.filter(({ hostIp }) => !isLoopback(hostIp)) : [];
    const ports = external.map(({ protocol, hostPort, address, containerPort }) => {
      const device = bridges.find((bridge) => covers(bridge.address, address) === true)?.device ?? "";
      return { protocol, publishedPort: hostPort, port: containerPort, address, device };
    });
    const forwarded = [...ports, ...(mesh ? this.#meshPorts(mesh) : [])];
    return [...this.#differences(this.#rules, [forwarded, bridges]), ...this.#input.problems()];
  }

  #meshPorts(mesh: MeshHost): ForwardedPort[] {
    const pathOf = this.#pathOf(mesh);
    const { bridge, veth } = endsOf(mesh);
    const direct = new Set(mesh.leg?.ports.map(portKey));
    const uplinks = this.#rules.filters.length > 0 ? ipv6Uplinks(this.#core.namespaces.host.rtnl) : [];
    return mesh.ports.map((meshPort) => {
      const { protocol, publishedPort, bound } = meshPort;
      const isDirect = direct.has(portKey(meshPort));
      const path = isDirect ? pathOf(protocol, publishedPort) : undefined;
      const end = isDirect && (!path || path.keptBy) ? veth : bridge;
      const isRelayed = uplinks.length > 0 && !bound && protocol !== "sctp";
      return { ...end, protocol, publishedPort, port: publishedPort, path, isRelayed, uplinks };
    });
  }

  close(): void {
    this.#isClosed = true;
  }
}
