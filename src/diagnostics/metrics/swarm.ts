/** Swarm metrics, under SwarmKit's names: this node's membership and, on managers, cluster-wide counts. */
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SwarmNode } from "../../swarm/types.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { byLabel, gauge, type MetricFamily } from "./text.ts";
import { jobMetrics } from "./jobs.ts";
import { listJobs } from "../../swarm/manager/deciding/jobs/status.ts";

/** Counts by state. Every state is exported even when it is zero, so that alert rules always have a value. */
function byState(names: Readonly<Record<number, string>>, states: readonly number[]): Map<string, number> {
  const counts = new Map<string, number>(
    Object.entries(names).flatMap(([number, name]) => (/^\d+$/.test(number) ? [[name.toLowerCase(), 0] as const] : [])),
  );
  for (const state of states) {
    const name = (names[state] ?? "unknown").toLowerCase();
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  return counts;
}

export function swarmMetrics(node: SwarmNode | undefined): MetricFamily[] {
  const local = node?.local();
  if (!node || !local || local.state === "inactive") return [];
  const control = controlIfAny(node);
  const { notBefore, notAfter } = local.certificate ?? { notBefore: 0, notAfter: 0 };
  const own = [
    {
      name: "swarm_node_info",
      help: "Ids of this node and its swarm.",
      type: "gauge" as const,
      samples: [{ labels: { node_id: local.nodeId, swarm_id: local.clusterId }, value: 1 }],
    },
    gauge("swarm_node_manager", "1 if this node is a manager, otherwise 0.", Number(local.isManager)),
    gauge(
      "skein_node_active",
      "1 if this node's swarm state is active, otherwise 0.",
      Number(local.state === "active"),
    ),
    ...(notAfter > 0
      ? [
          gauge(
            "skein_node_certificate_used_ratio",
            "Elapsed fraction of the node certificate's lifetime. Renewal happens between 0.5 and 0.8; at 1 it has expired.",
            (Date.now() - notBefore) / (notAfter - notBefore),
          ),
        ]
      : []),
  ];
  if (!control) return own;
  const nodes = control.nodes().map(({ status }) => status?.state ?? NodeStatus_State.UNKNOWN);
  const tasks = control.tasks().map(({ status }) => status?.state ?? TaskState.NEW);
  const desired = control
    .tasks()
    .filter(
      ({ desiredState, serviceId }) => desiredState === TaskState.RUNNING && !control.service(serviceId)?.stopped,
    );
  const missing = desired.filter(({ status }) => (status?.state ?? TaskState.NEW) !== TaskState.RUNNING).length;
  return [
    ...own,
    gauge("swarm_manager_leader", "1 if this manager is the leader, otherwise 0.", Number(control.isLeader())),
    byLabel("gauge", "swarm_manager_nodes", "Number of nodes by state.", "state", byState(NodeStatus_State, nodes)),
    byLabel("gauge", "swarm_manager_tasks_total", "Number of tasks by state.", "state", byState(TaskState, tasks)),
    gauge("skein_tasks_missing", "Number of tasks that should be running but are not.", missing),
    gauge("swarm_manager_services_total", "Number of services.", control.services().length),
    gauge("swarm_manager_networks_total", "Number of swarm networks.", control.networks().length),
    gauge("swarm_manager_secrets_total", "Number of secrets.", control.secrets().length),
    gauge("swarm_manager_configs_total", "Number of configs.", control.configs().length),
    ...jobMetrics(listJobs(control)),
  ];
}
