/**
 * Collects this host's facts for `skein doctor`. The probes are sent only to Skein's own listeners, on hosts that are
 * known members of the swarm.
 */
import { orAbort } from "../../base/async.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { probePort } from "../../base/net/tcp-probe.ts";
import { shown } from "../../base/text.ts";
import { timeLimit } from "../../base/time/clock.ts";
import type { LocalNode } from "../../swarm/types.ts";
import type { EngineContext } from "../../engine/context.ts";
import { VERSION } from "../../engine/version.ts";
import { oldCopyTotals } from "../../engine/volumes/transfer/old-copies.ts";
import type { NodeFacts } from "./facts.ts";
import { unsupportedPrograms } from "./program-support.ts";
import { hostRequirements } from "./requirements.ts";
import { problem } from "../health/findings.ts";
import { hostProblems } from "../health/host-problems.ts";
import { listenersOf } from "./listeners.ts";
import { mountFlagProblems } from "./mount-flags.ts";
import type { HostProblem } from "../health/types.ts";
import { nestedVolumes, writtenAnonymousVolumes } from "../../engine/containers/files/nested-volumes.ts";
import { diskSurvey, isNearlyFull } from "../health/disk-consumers.ts";

const DISK_TIMEOUT_MS = 5_000;
const VERSION_TIMEOUT_MS = 5_000;
const MAX_LISTED = 16;

export async function collectNodeFacts(ctx: EngineContext, setupProblems: () => HostProblem[]): Promise<NodeFacts> {
  const receivedAt = ctx.clock.now();
  const member = ctx.swarm()?.node.local();
  const local = member?.state === "inactive" ? undefined : member;
  const others = local?.remoteManagers.filter(({ nodeId }) => nodeId !== local.nodeId) ?? [];
  const support = supportNote(ctx);
  const mountFlags = mountFlagProblems(ctx);
  const measured = disksOf(ctx);
  const [host, problems, disks, managers, gossip, dataPaths, forwarding, resolvers, volumes] = await Promise.all([
    hostRequirements(["containerd", "runc"]),
    Promise.all([ctx.swarm()?.node.testAddress?.(), measured]).then(() => hostProblems(ctx)),
    measured,
    probeManagers(others),
    ctx.network.view.gossipPorts(others.map(({ addr }) => addr)),
    ctx.network.dataPaths.survey(),
    ctx.network.dataPaths.forwarding(ctx.network.view.ports()),
    ctx.network.view.resolvers(),
    anonymousVolumeFacts(ctx),
  ]);
  return {
    version: VERSION,
    receivedAt,
    host,
    problems: [
      ...problems,
      ...setupProblems(),
      ...natNote(local),
      ...hiddenPrograms(ctx),
      ...(await support),
      ...(await mountFlags),
    ],
    disks,
    oldCopies: oldCopyTotals(ctx.paths.volumes),
    ...volumes,
    managers,
    sessionAddr: local?.sessionAddr,
    gossip,
    dataPaths,
    forwarding,
    resolvers,
    isManager: local?.isManager ?? false,
    address: local?.nodeAddr ?? "",
    dataPathAddress: ctx.network.cluster()?.dataPathAddress,
    firewalls: firewallsIfKnown(ctx),
    ...(local?.certificate && { certificate: local.certificate }),
    listeners: listenersOf(ctx),
    sentAt: ctx.clock.now(),
  };
}

/**
 * Reports a containerd or OCI runtime whose upstream support has ended. The time limit keeps an unresponsive containerd
 * from blocking the report.
 */
async function supportNote({ runtime, clock }: EngineContext): Promise<HostProblem[]> {
  using limit = timeLimit(clock, VERSION_TIMEOUT_MS);
  const running = await orAbort(runtime.version(), limit.signal).catch(() => undefined);
  if (!running) return [];
  return unsupportedPrograms(
    { containerd: running.containerd, [running.runtime]: running.runtimeVersion },
    clock.now(),
  );
}

/** Publishing a port redirects its packets before they reach a program of the host that listens there. */
function hiddenPrograms({ network: { view }, registry }: EngineContext): HostProblem[] {
  const ports = view.ports();
  const texts = view.hostListeners(ports).map(({ protocol, port, program }) => {
    const owners = ports
      .filter((published) => published.protocol === protocol && published.port === port)
      .flatMap((published) =>
        published.kind === "mesh"
          ? published.services.map((name) => `service ${name}`)
          : `container ${registry.byId(published.container)?.name ?? published.container}`,
      );
    return `port ${port}/${protocol} of ${shown(owners)} hides ${program}, which listens on that port of the host`;
  });
  return [...new Set(texts)].slice(0, MAX_LISTED).map((what) => problem("port-hides-program", { what }));
}

/** They only improve a remedy, so a host that cannot list them still reports its other facts. */
function firewallsIfKnown({ network, log }: EngineContext): NodeFacts["firewalls"] {
  try {
    return network.firewalls();
  } catch (error) {
    log.warn("failed to list the host's firewalls; the doctor's remedies will have no commands for them", { error });
    return undefined;
  }
}

function natNote(local: LocalNode | undefined): HostProblem[] {
  if (local?.lanAddr) {
    const what = "behind NAT or a firewall, so the other nodes reach it only through WireGuard";
    return [problem("behind-nat", { what })];
  }
  const what = `it advertises ${local?.nodeAddr}, which NAT maps to it, because its own address was unreachable at the join`;
  return local?.isNatDetected ? [problem("address-translated", { what })] : [];
}

function probeManagers(managers: LocalNode["remoteManagers"]): Promise<NodeFacts["managers"]> {
  return Promise.all(
    managers.map(async ({ nodeId, addr }) => {
      const { host = "", port = 2377 } = splitHostPort(addr) ?? {};
      return { nodeId, addr, tcp: host ? await probePort(host, port) : ("nothing" as const) };
    }),
  );
}

async function anonymousVolumeFacts(
  ctx: EngineContext,
): Promise<Pick<NodeFacts, "nestedVolumes" | "anonymousVolumes">> {
  using limit = timeLimit(ctx.clock, DISK_TIMEOUT_MS);
  const inTime = <T>(search: Promise<T>) =>
    orAbort(search, limit.signal).catch((error) => {
      ctx.log.warn("failed to search the anonymous volumes; the doctor may miss some", { error });
      return undefined;
    });
  const [nested, written] = await Promise.all([inTime(nestedVolumes(ctx)), inTime(writtenAnonymousVolumes(ctx))]);
  return { nestedVolumes: nested, anonymousVolumes: written };
}

/** Returns the usage of each file system in the data root, after measuring what fills one that is nearly full. */
async function disksOf(ctx: EngineContext): Promise<NodeFacts["disks"]> {
  using limit = timeLimit(ctx.clock, DISK_TIMEOUT_MS);
  await orAbort(
    Promise.all([ctx.diskPressure.check().then(() => diskSurvey(ctx, 0).done), ctx.pinnedDisks.check()]),
    limit.signal,
  ).catch(() => {});
  const { disks, fullest } = ctx.diskPressure;
  return disks.map((disk) =>
    disk === fullest && isNearlyFull(disk) ? { ...disk, consumers: diskSurvey(ctx).text } : disk,
  );
}
