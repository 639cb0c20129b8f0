/** The problems that this host's components keep track of. Nothing here sends probes or waits for another host. */

import { describeUnreadable } from "../../base/storage/unreadable-records.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { DataDisk } from "../../engine/disk-pressure.ts";
import { isInsideDockerRoot } from "../../engine/former-docker-root.ts";
import type { PinnedDisk } from "../../engine/pinned-disks.ts";
import type { GossipView } from "../../network/inspect/types.ts";
import type { BridgeMismatch } from "../../network/types.ts";
import { scanCdi } from "../../runtime/cdi/registry.ts";
import type { LocalNode } from "../../swarm/types.ts";
import { problem } from "./findings.ts";
import { platformProblems } from "./platform-problems.ts";
import type { HostProblem } from "./types.ts";
import { formatSize } from "../../base/size.ts";
import { diskSurvey, isNearlyFull } from "./disk-consumers.ts";

export async function hostProblems(ctx: EngineContext): Promise<HostProblem[]> {
  const cdi = await scanCdi(ctx.defaults.cdiSpecDirs);
  const local = ctx.swarm()?.node.local();
  const gossip = ctx.network.view.gossip();
  const { enabled, profile, missing } = ctx.runtime.appArmor;
  const unconfined = `containers run without an AppArmor profile: ${missing}`;
  return [
    ...(local ? [...membershipProblems(local), ...addressProblems(local)] : []),
    ...(gossip ? gossipProblems(gossip) : []),
    ...platformProblems(ctx),
    ...networkProblems(ctx.network, gossip),
    ...settingProblems(ctx),
    ...storageProblems(ctx),
    ...memoryProblems(ctx),
    ...(profile === "" ? [problem("apparmor-missing", { what: unconfined, isMild: !enabled })] : []),
    ...cdi.problems.map((text) => problem("cdi-invalid", { what: `CDI: ${text}` })),
  ];
}

function membershipProblems({ error, state, warning }: LocalNode): HostProblem[] {
  const code = state === "locked" ? "swarm-locked" : "swarm-error";
  return [
    ...(error ? [problem(code, { what: `swarm: ${error}` })] : []),
    ...(state === "inactive" || state === "active"
      ? []
      : [problem(code, { what: `this node's swarm state is ${state}` })]),
    ...(warning ? [problem("swarm-warning", { what: warning })] : []),
  ];
}

function addressProblems({ nodeAddr, unreachable, isUnreached }: LocalNode): HostProblem[] {
  if (!unreachable) return [];
  const { seen, reachesSeen } = unreachable;
  const what = "this node gets no task on an overlay network, because no manager has reached its TCP port 7946 yet";
  const waiting = isUnreached ? [problem("node-unreached", { what })] : [];
  // The address is right, so the checks of the ports find the cause.
  if (seen === nodeAddr) return waiting;
  const fault = `a manager cannot reach this node at its advertised address ${nodeAddr}`;
  return [
    reachesSeen
      ? problem("address-wrong", { what: `${fault}, but does at ${seen}`, seen })
      : problem("address-unreachable", {
          what: `${fault}, nor at ${seen}, from which its connections come (TCP port 7946 was tried)`,
        }),
    ...waiting,
  ];
}

/** Drop reasons that indicate a problem between nodes, rather than ordinary delay or loss. */
const significantDrops: Readonly<Record<string, string>> = {
  undecryptable: "packets could not be decrypted: the sender may be outside the swarm or have different keys",
  streamUndecryptable: "streams could not be decrypted: the sender may be outside the swarm or have different keys",
  streamPlain: "streams were not encrypted",
  badVersion: "nodes use a different protocol version",
};

export const gossipDeadText = (address: string): string => `gossip has declared ${address} dead`;

/**
 * Most gossip problems have only the level `info`, because a busy host misses responses now and then, and the counters
 * never decrease.
 */
function gossipProblems({ keys, members, health, counters, dropped }: GossipView): HostProblem[] {
  const found: HostProblem[] = [];
  const note = (what: string) => found.push(problem("gossip-unsteady", { what }));
  if (keys.length === 0)
    found.push(problem("gossip-keys", { what: "gossip is waiting for its keys: no manager has sent any yet" }));
  const alive = new Set(members.flatMap(({ address, state }) => (state === "alive" ? [address] : [])));
  // A restarted daemon has a new member name, and the old one is remembered for a while.
  for (const { address, state } of members.filter((member) => !alive.has(member.address))) {
    if (state === "suspect")
      note(`${address} is not responding to gossip; its tasks get new connections only while its kernel responds`);
    if (state === "dead") found.push(problem("gossip-dead", { what: gossipDeadText(address) }));
  }
  if (health > 0) note("this node is missing gossip responses; it may be overloaded or partitioned");
  if (counters.udpBlocked) note("a gossip peer responds on TCP but not on UDP 7946; check whether UDP is blocked");
  for (const [reason, message] of Object.entries(significantDrops))
    if (dropped[reason]) note(`gossip: ${dropped[reason]} ${message}`);
  return found;
}

function networkProblems(network: EngineContext["network"], gossip: GossipView | undefined): HostProblem[] {
  const found = network.obstacles().map((what) => problem("host-firewall", { what }));
  for (const { code, what } of network.firewallDifferences()) found.push(problem(code, { what }));
  for (const { host, mtu, expected } of network.paths()) {
    const narrow = `packets of more than ${mtu} bytes do not reach ${host} (${expected} expected)`;
    const unknown = `${host} does not respond to echo requests; its path MTU is unknown`;
    if (mtu === undefined) found.push(problem("path-mtu-unknown", { what: unknown }));
    else if (mtu < expected) found.push(problem("path-mtu", { what: narrow, mtu }));
  }
  const { strangers = 0, elsewhere = 0, from = [] } = network.view.refusedTunnels() ?? {};
  if (strangers > 0) {
    const sources = from.map(({ host, packets }) => `${host} (${packets})`).join(", ");
    const what = `${strangers} VXLAN packets came from hosts outside of the swarm and were dropped${sources && `: ${sources}`}`;
    // Senders are remembered for an hour. A node that returns sends before gossip knows it, and is admitted afterwards.
    const members = new Set(gossip?.members.map(({ address }) => address));
    found.push(problem("vxlan-stranger", { what, isMild: from.every(({ host }) => members.has(host)) }));
  }
  if (elsewhere > 0) {
    const what = `${elsewhere} VXLAN packets were dropped: they arrived on an interface that is not on the link of the data path address`;
    found.push(problem("vxlan-interface", { what }));
  }
  for (const { owner, count, max, refused } of network.fullConnectionTables()) {
    const lost = refused > 0 ? `${refused} packets of new connections were lost` : "new connections may be lost";
    const what = `the conntrack table of ${owner} is full (${count} of ${max}): ${lost}`;
    found.push(problem("conntrack-full", { what, limit: 2 * max }));
  }
  const failure = network.resolverProblem();
  return failure ? [...found, problem("resolver-failed", { what: `the DNS resolver failed: ${failure}` })] : found;
}

const MAX_NAMED_CONTAINERS = 10;

function bridgeProblem(mismatch: BridgeMismatch): HostProblem {
  const state = `the default bridge has ${mismatch.current}`;
  switch (mismatch.cause) {
    case "in use": {
      const { containers, desired } = mismatch;
      const more = containers.length - MAX_NAMED_CONTAINERS;
      const names = containers.slice(0, MAX_NAMED_CONTAINERS).join(", ") + (more > 0 ? ` and ${more} more` : "");
      return problem("bridge-in-use", {
        what: `${state} instead of ${desired}, because running containers use it: ${names}`,
      });
    }
    case "failed":
      return problem("bridge-change-failed", { what: `${state}, and applying its settings failed: ${mismatch.error}` });
    case "outside pools":
      return problem("bridge-outside-pools", {
        what: `${state}, which is outside default-address-pools`,
        setting: mismatch.current.includes(":") ? "bip6" : "bip",
        address: mismatch.current,
      });
  }
}

/** Reports the daemon's settings that are not in effect. */
function settingProblems(ctx: EngineContext): HostProblem[] {
  const mismatch = ctx.network.bridgeMismatch();
  const names = ctx.settingsAwaitingRestart().join(", ");
  const what = `these changed settings are not in effect, because a reload does not apply them: ${names}`;
  return [
    ...(mismatch ? [bridgeProblem(mismatch)] : []),
    ...(names ? [problem("setting-needs-restart", { what })] : []),
  ];
}

const LOW_INODES = 10_000;

/** The file systems of the data root have a finding of their own. */
export function pinnedDiskProblems(disks: readonly PinnedDisk[], ofDataRoot: readonly DataDisk[]): HostProblem[] {
  const mebibytes = (bytes: number) => `${Math.floor(bytes / 2 ** 20)} MiB`;
  return disks.flatMap((disk) => {
    const { path, free, total, freeInodes, totalInodes } = disk;
    if (ofDataRoot.some((own) => own.total === total && isNearlyFull(own))) return [];
    const lacksInodes = freeInodes < Math.min(LOW_INODES, totalInodes * 0.1);
    const left = isNearlyFull(disk)
      ? `${mebibytes(free)} of ${mebibytes(total)}`
      : lacksInodes && `${freeInodes} inodes`;
    return left ? problem("pinned-disk-full", { what: `the disk of ${path} is nearly full: ${left} free` }) : [];
  });
}

function storageProblems(ctx: EngineContext): HostProblem[] {
  const { root, formerRoot, dockerRoot } = ctx.paths;
  const outer = [formerRoot, dockerRoot].find((dir) => dir !== undefined && isInsideDockerRoot(root, dir));
  const nested = `the data root ${root} is inside ${outer}: removing that, or purging Docker's packages, deletes every volume`;
  const unreadable = [...ctx.registry.unread(), ...ctx.network.unread()].map(describeUnreadable);
  return [
    ...(outer ? [problem("data-root-nested", { what: nested })] : []),
    ...ctx.unshownDockerPaths.map((what) => problem("docker-paths", { what, root })),
    ...(ctx.diskPressure.problem
      ? [problem("disk-full", { what: ctx.diskPressure.problem, consumers: diskSurvey(ctx).text })]
      : []),
    ...pinnedDiskProblems(ctx.pinnedDisks.disks, ctx.diskPressure.disks),
    ...[...unreadable, ...ctx.plugins.unread].map((what) => problem("record-unreadable", { what })),
    ...ctx.leftovers.list().map((what) => problem("removal-failed", { what })),
  ];
}

const OOM_KILL_LISTED_MS = 3_600_000;

/** Reports containers that keep running although the kernel has recently killed one of their processes. */
function memoryProblems({ registry, clock }: EngineContext): HostProblem[] {
  return registry.all().flatMap(({ name, record, run }) => {
    if (!run?.oomKills || clock.steady() - run.oomKills.lastAt > OOM_KILL_LISTED_MS) return [];
    const { Memory: limit } = record.hostConfig;
    const facts = `${limit > 0 ? `limit ${formatSize(limit)}` : "no limit"}, kills since its start: ${run.process.oomKills?.() || run.oomKills.count}`;
    return problem(limit > 0 ? "container-memory" : "host-memory", {
      what: `a process in ${name} was killed: out of memory (${facts})`,
    });
  });
}
