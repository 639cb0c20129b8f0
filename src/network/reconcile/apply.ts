/** Carries the steps of a difference out. One function per kind of step; a step without one does not compile. */
import { randomBytes } from "node:crypto";
import { createYielder } from "../../base/yield.ts";
import { errnoOf } from "../../base/errors.ts";
import { closeRule, forwardAcceptRule, policyScript } from "../../kernel/netfilter/forward-policy.ts";
import { currentNetNs } from "../../kernel/netns.ts";
import { readSysctl, writeSysctl } from "../../kernel/sysctl.ts";
import { tableId } from "../plan/nft-table.ts";
import { ALIAS_PREFIX, type PlannedLink, type PlannedRoute, RULE_MARK, sysctlName } from "../plan/types.ts";
import type { RepairStep } from "./diff.ts";
import { forwardingSysctls } from "./forwarding.ts";
import { type IpsecStep, performAll } from "./ipsec.ts";
import type { Namespaces, OpenNamespace } from "./namespaces.ts";
import { loadTable } from "./nft-apply.ts";
import { performWireguard } from "./wireguard.ts";

/** Gives what went wrong with IPsec: nothing is sent in clear for it, and the rest need not wait. */
export async function apply(open: OpenNamespace, steps: readonly RepairStep[], all: Namespaces): Promise<string[]> {
  let problems: string[] | undefined;
  let write: ReturnType<typeof entryWriter> | undefined;
  for (const step of steps) {
    if (isIpsec(step)) {
      // They come one after another: with the first, all.
      problems ??= await performAll(open.ipsec, steps.filter(isIpsec));
      continue;
    }
    if (isEntry(step)) {
      write ??= entryWriter(open, all);
      const pause = write(step);
      if (pause) await pause;
      continue;
    }
    const pending = perform(open, step, all);
    // Only deletions of links wait; the rest must not yield between a link's making and its addresses.
    if (pending) await pending;
  }
  return problems ?? [];
}

const MAIN_TABLE = 254;

const isIpsec = (step: RepairStep): step is IpsecStep =>
  step.do.endsWith("ipsec state") || step.do.endsWith("ipsec policy");

type EntryStep = Extract<RepairStep, { do: `${string} neighbour` | `${string} fdb` }>;

const isEntry = (step: RepairStep): step is EntryStep => step.do.endsWith(" neighbour") || step.do.endsWith(" fdb");

/** Entries come after all that is done to links. A switch's come by the thousand: others get their turn in between. */
function entryWriter(open: OpenNamespace, all: Namespaces): (step: EntryStep) => Promise<void> | undefined {
  const { rtnl } = open;
  const indexes = new Map<string, number>();
  const breathe = open.key.startsWith("overlay/") ? createYielder() : undefined;
  return (step) => {
    const link = indexes.get(step.link) ?? indexOf(open, step.link);
    indexes.set(step.link, link);
    switch (step.do) {
      case "set neighbour":
        rtnl.setNeigh(link, step.address, step.mac);
        break;
      case "delete neighbour":
        rtnl.delNeigh(link, step.address);
        break;
      case "set fdb":
        rtnl.setFdb(link, step.mac, step.dst);
        break;
      case "delete fdb":
        rtnl.delFdb(link, step.mac, "self", step.dst);
        // What the bridge learned about the same MAC behind this port; usually nothing.
        ignoring("ENOENT", () => rtnl.delFdb(link, step.mac, "master"));
        break;
    }
    return breathe?.()?.then(() => {
      // The numbers of its sockets may be others' by now.
      if (all.find(open.key) !== open) throw new Error(`${open.key} was closed while its entries were written`);
    });
  };
}

/** Index of a link that the plan says is there. */
function indexOf(open: OpenNamespace, name: string): number {
  const link = open.rtnl.link(name);
  if (!link) throw new Error(`link ${name} is not in ${open.key}`);
  return link.index;
}

function perform(
  open: OpenNamespace,
  step: Exclude<RepairStep, IpsecStep | EntryStep>,
  all: Namespaces,
): Promise<void> | undefined {
  const { rtnl } = open;
  switch (step.do) {
    case "set forward policy":
      // First the note: whoever ends in between finds a chain that is missing, and makes it.
      open.closed?.write(step.family, step.policy === "drop");
      open.nft.run(policyScript(step.family, step.policy));
      return undefined;
    case "set sysctl":
      if (open.key === "host" && step.path === forwardingSysctls.ip6) keepDefaultRoutes(open);
      setSysctl(open, step.path, step.value);
      return undefined;
    case "load table":
      loadTable(open, step);
      return undefined;
    case "delete table":
      open.nft.run(`delete table ${step.family} ${step.name}`);
      open.loaded.delete(tableId(step));
      return undefined;
    case "delete link":
      return rtnl.delLink(step.index);
    case "add link": {
      const room = makeRoom(step.link, all);
      if (room) return room.then(() => addLink(open, step.link, all));
      addLink(open, step.link, all);
      return undefined;
    }
    case "change link": {
      const { master, ...rest } = step.change;
      const masterIndex = master === undefined ? {} : { master: master === "" ? 0 : indexOf(open, master) };
      rtnl.setLink(indexOf(open, step.name), {
        ...rest,
        ...masterIndex,
      });
      return undefined;
    }
    case "add address":
      rtnl.addAddr(indexOf(open, step.link), step.address, step.prefix, {
        nodad: true,
        replace: true,
        ...(step.scope && { scope: step.scope }),
      });
      return undefined;
    case "delete address":
      rtnl.delAddr(indexOf(open, step.link), step.address, step.prefix);
      return undefined;
    case "set route":
      rtnl.setRoute(routeOf(open, step));
      return undefined;
    case "delete route":
      rtnl.delRoute(routeOf(open, step));
      return undefined;
    case "add rule":
    case "delete rule": {
      const { do: _, ...rule } = step;
      if (step.do === "add rule") rtnl.addRule(rule);
      else rtnl.delRule(rule);
      return undefined;
    }
    case "add passage":
      open.nft.run(forwardAcceptRule(step, RULE_MARK));
      return undefined;
    case "delete passage":
      open.nft.run(closeRule(step));
      return undefined;
    case "set wireguard key":
    case "delete wireguard peers":
    case "set wireguard peers":
      return performWireguard(step, open.ns);
    case "await inner":
      return undefined;
  }
}

/**
 * A host that forwards takes no more default route from its routers, and drops the one that it has, unless told to all the same
 * (`accept_ra` 2). That is for hardware and for whatever a default route came by: behind other devices may be containers, who
 * are nobody's routers. Where none is taken, or another program does it, it stays so.
 */
function keepDefaultRoutes({ rtnl, ns }: OpenNamespace): void {
  const routed = new Set(
    rtnl
      .routesMeeting(["::/128"])
      .flatMap(({ dst, protocol, link, table }) =>
        dst === "default" && protocol === "ra" && table === MAIN_TABLE ? [link] : [],
      ),
  );
  for (const { name, index, kind } of rtnl.links()) {
    if (name === "lo" || (kind !== "" && !routed.has(index))) continue;
    const key = `net.ipv6.conf.${sysctlName(name)}.accept_ra`;
    ignoring("ENOENT", () => {
      if (readSysctl(key, ns) === "1") writeSysctl(key, "2", ns);
    });
  }
}

function setSysctl(open: OpenNamespace, key: string, value: string): void {
  try {
    writeSysctl(key, value, open.ns);
  } catch (error) {
    // A kernel built without IPv6 has nothing to switch off.
    if (errnoOf(error) === "ENOENT" && key.startsWith("net.ipv6.")) return;
    throw error;
  }
}

function routeOf(open: OpenNamespace, route: PlannedRoute) {
  return {
    dst: route.dst,
    family: route.family,
    link: indexOf(open, route.link),
    ...(route.gateway === undefined ? {} : { gateway: route.gateway }),
    ...(route.table === undefined ? {} : { table: route.table }),
    ...(route.onlink ? { onlink: true } : {}),
  };
}

/** The host's half of a pair whose other half's namespace is gone may still be there, under the same name. */
function makeRoom(link: PlannedLink, all: Namespaces): Promise<void> | undefined {
  if (link.kind !== "veth" || link.inner.namespace !== "host") return undefined;
  const { rtnl } = all.host;
  const former = rtnl.link(link.inner.name);
  return former?.alias.startsWith(ALIAS_PREFIX) ? rtnl.delLink(former.index) : undefined;
}

function addLink(open: OpenNamespace, link: PlannedLink, all: Namespaces): void {
  const { rtnl } = open;
  const { host } = all;
  const inside = open.ns ? { ns: open.ns } : {};
  switch (link.kind) {
    case "bridge": {
      const made = rtnl.addLink({
        kind: "bridge",
        name: link.name,
        mtu: link.mtu,
        ...(link.mac ? { mac: link.mac } : {}),
        alias: link.alias,
        up: true,
      });
      if (link.filtersFrames) rtnl.setLink(made.index, { filtersFrames: true });
      return;
    }
    case "dummy":
      rtnl.addLink({ kind: "dummy", name: link.name, mtu: link.mtu, alias: link.alias, up: true });
      return;
    case "vlan": {
      const { name, alias, id, lower } = link;
      const mtu = link.mtu ? { mtu: link.mtu } : {};
      rtnl.addLink({ kind: "vlan", name, alias, id, lower: indexOf(open, lower), up: true, ...mtu });
      return;
    }
    case "vxlan": {
      if (link.sealed) host.ipsec.requireSeal(link.local, link.port);
      // Asked of the host's socket: the device's own packets then leave by the host's addresses and routes.
      const below = link.below ? all.get(link.below) : host;
      const made = below.rtnl.addLink({
        kind: "vxlan",
        name: link.name,
        mtu: link.mtu,
        vni: link.vni,
        port: link.port,
        local: link.local,
        learning: false,
        proxy: true,
        sources: link.sources,
        ...inside,
      });
      rtnl.setLink(made.index, { master: indexOf(open, link.master), up: true });
      return;
    }
    case "wireguard": {
      const { name, mtu, alias } = link;
      // Encrypted packets leave by the host, too.
      const made = host.rtnl.addLink({ kind: "wireguard", name, mtu, alias, ...inside });
      rtnl.setLink(made.index, { up: true });
      return;
    }
    case "veth": {
      // Whoever makes this pair is not in the host's namespace, so that the host must be named, too.
      using outside = link.inner.namespace === "host" ? currentNetNs() : undefined;
      const inner = outside ?? all.get(link.inner.namespace).ns;
      const made = rtnl.addLink({
        kind: "veth",
        name: link.name,
        mtu: link.mtu,
        alias: link.alias,
        master: indexOf(open, link.master),
        up: true,
        peer: {
          name: link.inner.name,
          mac: link.inner.mac,
          mtu: link.mtu,
          up: !link.inner.down,
          ...(outside ? { alias: link.alias } : {}),
          ...(inner ? { ns: inner } : {}),
        },
      });
      const { isolated, hairpin = false } = link;
      if (isolated || hairpin) rtnl.setLink(made.index, { isolated, hairpin });
      return;
    }
    case "macvlan":
    case "ipvlan": {
      const lower = host.rtnl.link(link.lower);
      if (!lower) throw new Error(`the parent link ${link.lower} was not found on the host`);
      // Asked of the host, older kernels (Debian 12's 6.1) look for the name among the host's devices, too, and say EEXIST
      // where "eth0" is taken. So it gets a name of its own, and the right one where it has arrived.
      const name = `sk${randomBytes(5).toString("hex")}`;
      const common = { name, ...(link.mtu ? { mtu: link.mtu } : {}), lower: lower.index, ...inside };
      const made =
        link.kind === "macvlan"
          ? host.rtnl.addLink({ kind: "macvlan", ...common, mac: link.mac, mode: link.mode })
          : host.rtnl.addLink({ kind: "ipvlan", ...common, mode: link.mode });
      rtnl.setLink(made.index, { name: link.name });
      rtnl.setLink(made.index, { up: true });
      return;
    }
    case "inner":
    case "loopback":
      throw new Error(`cannot create a ${link.kind} link in this namespace`);
  }
}

function ignoring(code: string, fn: () => void): void {
  try {
    fn();
  } catch (error) {
    if (errnoOf(error) !== code) throw error;
  }
}
