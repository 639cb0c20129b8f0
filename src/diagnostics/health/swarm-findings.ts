/** The problems that a manager sees in the swarm's state. Pure. */
import type { Cluster, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { count } from "../../base/text.ts";
import { scheduleWarnings } from "../../swarm/manager/deciding/jobs/check.ts";
import { skippedNodes } from "../../swarm/manager/deciding/overlay/encryption.ts";
import { nodesWithoutIpv6Warning } from "../../swarm/manager/deciding/overlay/overlay-support.ts";
import { enforcementWarnings } from "../../swarm/policy/warnings.ts";
import { DISK_PRESSURE, nodesWithDiskPressure } from "../../swarm/status/conditions.ts";
import { isDuplicateText } from "../../swarm/status/duplicates.ts";
import { nameOf, nodeNameOf, nodeReference } from "../../swarm/status/names.ts";
import { returnedHosts } from "../../swarm/status/removal.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { nodeRow, type ServiceState, serviceState } from "../rows/rows.ts";
import type { VolumeRecords } from "../rows/service-data.ts";
import { withServiceCauses } from "./causes.ts";
import { withComposeRemedy } from "./compose-remedies.ts";
import { databaseFindings } from "./database-findings.ts";
import { UNMEASURED } from "./disk-consumers.ts";
import { aboutService, finding, subjectOf, theSwarm } from "./findings.ts";
import { stoppedScheduleFindings } from "./job-findings.ts";
import { serviceFinding } from "./service-findings.ts";
import type { Finding } from "./types.ts";
import { managersBelowSchema, SCHEMA_VERSION } from "../../swarm/specs/schema-version.ts";

/** Counts the managers that have joined, and the reachable ones. `spare` is how many more may fail without a loss of quorum. */
export function quorumOf(nodes: readonly Node[]) {
  const managers = nodes.map((node) => nodeRow(node, [])).filter(({ reachable }) => reachable !== undefined);
  const reachable = managers.filter((node) => node.reachable).length;
  return { managers: managers.length, reachable, spare: Math.max(0, reachable - Math.floor(managers.length / 2) - 1) };
}

const RUNNING_MANAGER_REMEDY =
  "Its daemon still reports to the leader. See `docker info` and `journalctl -u skeind` there, and allow TCP port 2377 between the managers.";

const inCommandsOf = (node: Node, nodes: readonly Node[]) => ({
  name: nodeReference(node.id, nodeNameOf(node), nodes),
});

function nodeFinding(node: Node, spare: number, nodes: readonly Node[]): Finding | undefined {
  const { reachable, state, message, availability } = nodeRow(node, []);
  if (reachable !== false && state === "ready" && availability === "active") return undefined;
  const inCommands = inCommandsOf(node, nodes);
  if (reachable === false) {
    const why = spare > 0 ? `${count(spare, "more manager")} may fail` : "if one more fails, nothing can be changed";
    const found = finding("manager-unreachable", subjectOf(node), {
      what: "manager is not reachable",
      why,
      inCommands,
    });
    return state === "ready" ? { ...found, remedy: RUNNING_MANAGER_REMEDY } : found;
  }
  if (state !== "ready")
    return finding("node-down", subjectOf(node), { what: `node is ${state}`, why: message, inCommands });
  return finding("node-inactive", subjectOf(node), { what: `set to ${availability}`, inCommands });
}

/** Converts the warnings of a manager's store to findings. */
export const storeFindings = (warnings: readonly string[]): Finding[] =>
  warnings.map((text, at) =>
    finding("manager-store", theSwarm, { what: text.replace(/^WARNING: /, ""), key: `store/${at}` }),
  );

export type SwarmSnapshot = Pick<ControlApi, "nodes" | "node" | "services" | "tasks" | "networks"> & {
  cluster(): Pick<Cluster, "schemaVersion"> & Partial<Pick<Cluster, "blacklistedCertificates">>;
};

export function serviceStates(
  swarm: SwarmSnapshot,
  volumes: VolumeRecords,
  now: number,
  services = swarm.services(),
): ServiceState[] {
  const tasks = Map.groupBy(swarm.tasks(), ({ serviceId }) => serviceId);
  const lookups = { node: (id: string) => swarm.node(id), nodes: () => swarm.nodes(), volumes: () => volumes, now };
  return services.map((service) => serviceState(service, tasks.get(service.id) ?? [], lookups));
}

export function swarmFindings(swarm: SwarmSnapshot, services: readonly ServiceState[]): Finding[] {
  const nodes = swarm.nodes();
  const specs = swarm.services();
  const { managers, spare } = quorumOf(nodes);
  const even = `${managers} managers tolerate no more failures than ${managers - 1}`;
  const unfit = { encryption: skippedNodes(swarm.networks(), nodes), ipv6: nodesWithoutIpv6Warning(nodes) };
  const findings = [
    ...nodes.flatMap((node) => {
      const found = nodeFinding(node, spare, nodes);
      return found ? { ...found, id: `node/${node.id}` } : [];
    }),
    ...nodes.flatMap((node) => {
      const what = node.status?.message ?? "";
      return isDuplicateText(what) ? finding("node-duplicate", subjectOf(node), { what, key: "duplicate" }) : [];
    }),
    ...returnedHosts(swarm.cluster()).map(({ nodeId, name, addr }) =>
      finding("node-removed", theSwarm, {
        what: `${name} was removed from the swarm, but its host is running at ${addr} and has not left`,
        key: `removed/${nodeId}`,
      }),
    ),
    ...(managers > 0 && managers % 2 === 0 ? [finding("managers-even", theSwarm, { what: even, key: "even" })] : []),
    ...Object.entries(unfit).flatMap(([key, what]) => (what ? finding("node-unfit", theSwarm, { what, key }) : [])),
    // A host's own report of disk pressure has the same finding ID, so the problem is listed once.
    ...nodesWithDiskPressure(nodes).map((node) =>
      finding("disk-full", subjectOf(node), { what: DISK_PRESSURE, consumers: UNMEASURED }),
    ),
    ...(swarm.cluster().schemaVersion < SCHEMA_VERSION ? managersBelowSchema(nodes) : []).map((node) =>
      finding("migration-waiting", subjectOf(node), {
        what: "the migration of the swarm's store waits for this manager to start with the new version of Skein",
        key: "migration",
        inCommands: inCommandsOf(node, nodes),
      }),
    ),
    ...swarm
      .services()
      .flatMap((service) =>
        scheduleWarnings(service.spec).map((what) =>
          finding("job-schedule-ambiguous", aboutService(service.id, nameOf(service)), { what, key: "schedule" }),
        ),
      ),
    ...services.flatMap((service) => serviceFinding(service) ?? []).map((found) => withComposeRemedy(found, specs)),
    ...stoppedScheduleFindings(specs),
    ...databaseFindings(swarm),
    ...enforcementWarnings(swarm, swarm.services()).map((what) =>
      finding("policy-unenforced", theSwarm, { what, key: what }),
    ),
  ];
  return withServiceCauses(findings, services);
}
