/**
 * Formats the plan that `skein deploy` shows before it changes anything, and the addresses that it prints afterwards.
 */
import { isObject, valueAt } from "../../base/collections/object.ts";
import { publishOptions } from "../../base/net/publish-labels.ts";
import { printableLine } from "../../base/quoting.ts";
import { count } from "../../base/text.ts";
import { redactService } from "../../base/redaction/service.ts";
import type { RunningStack } from "../../base/stacks/running.ts";
import { differingPaths, listAt } from "../../base/stacks/specs.ts";
import type { StackPlan } from "../../base/stacks/plan.ts";
import type { ComparedService as Compared } from "../../base/stacks/types.ts";
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import { hostAccess, newTies } from "./access.ts";
import type { PathPlan } from "./project-paths.ts";
import { OPENS_DATA } from "./translate/images.ts";
import { type DeployedService, deployedSpec, type SwarmSurvey, surveyedNodeName } from "./translate/inputs.ts";
import { deployedMounts } from "./translate/paths.ts";
import { firstReplicaVolume } from "./translate/replica-volumes.ts";

type ComparedService = Compared<PlanView>;
export type NamedNodes = { readonly nodes: readonly { readonly id: string; readonly name: string }[] };
type ServicePort = DeployedService["Endpoint"]["Ports"][number];

/** A service that is stopped while the `jobs` write to its data. */
export interface JobWriter {
  readonly name: string;
  readonly jobs: readonly string[];
  /** All the services that it waits for, directly or not. */
  readonly prerequisites: readonly string[];
  /** It has no replicas yet, and is stopped only so that its first ones wait for the jobs. */
  readonly isIdle: boolean;
}

export interface DeployPlan extends StackPlan<PlanView> {
  readonly swarm: SwarmSurvey;
  readonly networks: RunningStack["networks"];
  /** The stopped services that a forced update starts again. */
  readonly started: readonly string[];
  /** The file's services that `skein compose stop` has stopped, and that the deploy starts. */
  readonly resumed?: readonly string[];
  /** The services whose latest deploy or run has failed. */
  readonly failed: readonly string[];
  /** The services whose running tasks have yet to complete. */
  readonly completing: readonly string[];
  readonly jobWriters?: readonly JobWriter[];
  readonly paths?: PathPlan;
}

export const isJobSpec = (spec: unknown): boolean =>
  Object.keys(deployedSpec(spec, "").Mode).some((mode) => mode.endsWith("Job"));
const isUnscheduledJob = (spec: unknown): boolean => isJobSpec(spec) && !valueAt(spec, ["Labels", "skein.schedule"]);
export const runsAtDeploy = (spec: unknown): boolean =>
  isUnscheduledJob(spec) && valueAt(spec, ["Mode", "ReplicatedJob", "TotalCompletions"]) !== 0;

const needsDeploy = ({ name, changed, plan, after }: ComparedService, failed: readonly string[]): boolean =>
  changed || (isJobSpec(after) ? failed.includes(name) : plan !== undefined);

/** The services that the history lists for this deploy. */
export function changedServices({ comparison, failed, removed, resumed = [] }: DeployPlan): string[] {
  const updated = comparison.services.filter((service) => needsDeploy(service, failed)).map(({ name }) => name);
  return [...new Set([...updated, ...resumed, ...removed])].sort();
}

/**
 * Whether anything needs to be deployed. Every deploy runs the jobs again, but an unchanged job counts as a reason to
 * deploy only if it has failed.
 */
export function planHasChanges({ comparison, removed, failed, paths, resumed = [] }: DeployPlan): boolean {
  if (resumed.length > 0) return true;
  const { networks, contents, services } = comparison;
  return (
    removed.length + networks.length + contents.length + (paths?.steps.length ?? 0) > 0 ||
    services.some((service) => needsDeploy(service, failed))
  );
}

const isContinuing = ({ name, changed, after }: ComparedService, completing: readonly string[]): boolean =>
  !changed && runsAtDeploy(after) && completing.includes(name);

/** Returns the unchanged jobs that are in the middle of a run. An update would kill that run, so they get none. */
export const continuingJobs = ({ comparison, completing }: DeployPlan): string[] =>
  comparison.services.flatMap((service) => (isContinuing(service, completing) ? service.name : []));

export const asText = (lines: Iterable<string>): string =>
  [...lines].map((line) => `${printableLine(line)}\n`).join("");
export const planRow = (action: string, text: string): string => `  ${action.padEnd(10)} ${text}`;
export const planDetail = (text: string): string => planRow("", `  ${text}`);

export function planLines(plan: DeployPlan): string[] {
  const { comparison, removed } = plan;
  const isDeployed = planHasChanges(plan);
  return [
    ...comparison.networks.map((name) => planRow("create", `network ${name}`)),
    ...comparison.contents.map(({ kind, name, isNew }) => planRow(isNew ? "create" : "change", `${kind} ${name}`)),
    ...volumeLines(plan),
    ...pathLines(plan),
    ...(plan.jobWriters ?? []).map(({ name, jobs, isIdle }) =>
      isIdle
        ? planRow("start", `service ${name} after ${jobs.join(" and ")}`)
        : planRow("stop", `service ${name} during ${jobs.join(" and ")}, because they write to the same data`),
    ),
    ...comparison.services.flatMap((service) => [
      ...servicePlanLines(service, isDeployed, plan),
      ...consequenceLines(service, plan),
    ]),
    ...(plan.resumed ?? []).map((name) => planRow("start", `${name}, which is stopped`)),
    ...publishLines(comparison.services),
    ...comparison.others.map((name) =>
      removed.includes(name)
        ? planRow("remove", `service ${name}; its volumes are kept`)
        : planRow("left over", `service ${name}; --prune removes it once no profile has it`),
    ),
  ];
}

export function publishLines(services: readonly ComparedService[]): string[] {
  const specs = services.map(({ after }) => deployedSpec(after, ""));
  return specs.flatMap(({ Name, Labels, EndpointSpec }) =>
    EndpointSpec.Ports.map((port) => {
      const addresses = boundAddresses(Labels, port)?.join(", ") ?? "all addresses";
      const nodes = port.PublishMode === "host" ? "its nodes" : "every node";
      const published = `${port.PublishedPort || "a free port"}/${port.Protocol}`;
      return planRow("publish", `${published} on ${addresses} of ${nodes}, to ${Name}:${port.TargetPort}`);
    }),
  );
}

function volumeLines({ comparison: { services }, swarm }: DeployPlan): string[] {
  const volumes = (side: "before" | "after") =>
    new Set(
      services.flatMap((service) => {
        const isScaled = Number(valueAt(service[side], ["Mode", "Replicated", "Replicas"])) > 1;
        return deployedSpec(service[side], "")
          .TaskTemplate.ContainerSpec.Mounts.filter(({ Type, Source }) => Type === "volume" && Source)
          .flatMap(({ Source }) => [firstReplicaVolume(Source), ...(isScaled ? [Source] : [])]);
      }),
    );
  const before = volumes("before");
  const after = volumes("after");
  const added = [...after]
    .filter((name) => !before.has(name))
    .map((name) => {
      if (name.includes("{{")) return planRow("use", `a volume for each replica: ${name}`);
      const nodes = swarm.volumeNodes.get(name)?.map((id) => surveyedNodeName(swarm, id));
      return nodes
        ? planRow("use", `volume ${name} on ${[...new Set(nodes)].join(", ")}`)
        : planRow("create", `volume ${name}`);
    });
  const left = [...before].filter((name) => !after.has(firstReplicaVolume(name)));
  return [...added, ...left.map((name) => planRow("left over", `volume ${name}`))];
}

function pathLines({ comparison: { services }, paths }: DeployPlan): string[] {
  const mounts = (side: "before" | "after") =>
    services.flatMap((service) => deployedMounts(deployedSpec(service[side], "")));
  const kept = mounts("after").map(({ path }) => path);
  const left = mounts("before").filter(
    ({ path, isWritable }) => isWritable && !kept.includes(path) && !path.endsWith(".sock"),
  );
  return [
    ...(paths?.rows ?? []).map(([action, text]) => planRow(action, text)),
    ...new Set(left.map(({ path }) => planRow("left over", `host path ${path}`))),
  ];
}

function consequenceLines(service: ComparedService, plan: DeployPlan): string[] {
  const { name, before, after, changed, warnings } = service;
  if (!changed) {
    const hasData = deployedSpec(after, "").TaskTemplate.ContainerSpec.Mounts.some(
      ({ Type, Source, ReadOnly }) => Type !== "tmpfs" && !ReadOnly && !Source.endsWith(".sock"),
    );
    return service.newImage && service.plan && hasData ? [planDetail(`warning: that image ${OPENS_DATA}`)] : [];
  }
  return [
    ...(plan.paths?.restarts.includes(name) ? ["needs new tasks to see the copied files"] : []),
    ...newTies(before, after, plan.swarm),
    ...hostAccess(after, plan.networks).map((access) => `host access: ${access}`),
    ...warnings.map((warning) => `warning: ${warning}`),
  ].map(planDetail);
}

export function servicePlanLines(
  service: ComparedService,
  isDeployed: boolean,
  deploy: Pick<DeployPlan, "networks" | "started" | "completing"> & { readonly swarm: NamedNodes },
): string[] {
  const { networks, started, completing, swarm } = deploy;
  const { name, before, after, changed, plan } = service;
  const title = `${isJobSpec(after) ? "job" : "service"} ${name}`;
  if (!before) return [planRow("create", `${title} (${deployedSpec(after, "").TaskTemplate.ContainerSpec.Image})`)];
  const named = [...networks, ...swarm.nodes.map((node) => ({ Id: node.id, Name: node.name }))];
  const withNames = (line: string) => named.reduce((text, { Id, Name }) => text.replaceAll(Id, Name), line);
  const image = service.newImage && (changed || plan) ? [`new image: ${service.newImage}`] : [];
  const changes = [...specChanges(before, after).map(withNames), ...image].map(planDetail);
  if (isContinuing(service, completing)) return [planRow("continue", `${title}, which is still running`)];
  if (isDeployed && runsAtDeploy(after)) {
    const warning = completing.includes(name) ? [planDetail("warning: this stops the run that is in progress")] : [];
    return [planRow("run again", title), ...changes, ...warning];
  }
  if (isJobSpec(after) || (!changed && !plan)) return [planRow(changed ? "update" : "unchanged", title), ...changes];
  if (!plan) return [planRow("restart", title), ...changes];

  const { starts = 0, stops = 0, moves = 0, "is replaced": replaced = 0 } = plan.counts;
  const effects = [
    replaced + moves > 0 && `replaces ${count(replaced + moves, "task")}, ${plan.startFirst ? "start" : "stop"}-first`,
    starts > 0 && `starts ${count(starts, "task")}`,
    stops > 0 && `stops ${count(stops, "task")}`,
  ].filter(Boolean);
  const warnings = [
    ...plan.steps.flatMap(({ why, warning }) => [why, warning]),
    ...(plan.waiting ?? []).map(({ reason }) => reason),
    plan.unpins && "the service is no longer pinned to its data",
  ].filter(Boolean);
  return [
    started.includes(name)
      ? planRow("start", `${title}, which has stopped`)
      : planRow(replaced + moves > 0 ? "restart" : "update", `${title}: ${effects.join("; ") || "restarts nothing"}`),
    ...changes,
    ...[...new Set(warnings)].map((warning) => planDetail(`warning: ${warning}`)),
  ];
}

/** Returns one line for each setting that differs. Values are masked as they are for the console's viewer role. */
export function specChanges(before: unknown, after: unknown): string[] {
  const masked = [before, after].map((Spec) => valueAt(redactService({ Spec }), ["Spec"]));
  const visit = (path: readonly string[]): string[] => {
    const sides = [before, after].map((spec) => valueAt(spec, path));
    if (differingPaths(sides[0], sides[1], path).length === 0) return [];
    if (sides.some(isObject)) {
      const keys = new Set(sides.flatMap((side) => Object.keys(side ?? {})));
      return [...keys].flatMap((key) => visit([...path, key]));
    }
    const setting = path.join(".").replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, "");
    if (setting === "Labels.skein.deployed.image") return [];
    if (setting === "Labels.skein.after") return ["the services that it waits for: changed"];
    if (setting === "Env") return variableChanges(listAt(before, ...path), listAt(after, ...path));
    const [oldText, newText] = masked.map((spec) => JSON.stringify(valueAt(spec, path), withoutIds) ?? "none");
    return [oldText === newText ? `${setting}: changed` : `${setting}: ${oldText} -> ${newText}`];
  };
  return visit([]);
}

const withoutIds = (key: string, value: unknown) => (key === "SecretID" || key === "ConfigID" ? undefined : value);

function variableChanges(before: readonly unknown[], after: readonly unknown[]): string[] {
  const byName = (entries: readonly unknown[]) => new Map(entries.map((entry) => [String(entry).split("=")[0], entry]));
  const oldEntries = byName(before);
  const newEntries = byName(after);
  return [...new Set([...oldEntries.keys(), ...newEntries.keys()])].flatMap((name) => {
    if (oldEntries.get(name) === newEntries.get(name)) return [];
    if (!oldEntries.has(name)) return `variable ${name}: added`;
    return `variable ${name}: ${newEntries.has(name) ? "changed" : "removed"}`;
  });
}

/** Returns the addresses that a port is restricted to, or undefined if it is served on all addresses. */
function boundAddresses(labels: Record<string, string>, port: ServicePort): string[] | undefined {
  const protocol = port.Protocol === "udp" || port.Protocol === "sctp" ? port.Protocol : "tcp";
  const { bound } = publishOptions(labels, { protocol, publishedPort: port.PublishedPort });
  return bound?.map((subnet) => subnet.replace(subnet.includes(":") ? /\/(?:0|128)$/ : /\/(?:0|32)$/, ""));
}

/** Describes where a published port can be reached. `nodeId` is a node that serves the port. */
export function addressLine({ Spec }: DeployedService, port: ServicePort, nodeId: string, swarm: SwarmSurvey): string {
  const own = swarm.nodes.find(({ id }) => id === nodeId)?.address ?? "";
  const bound = boundAddresses(Spec.Labels, port);
  const isEverywhere = !bound || bound.includes("0.0.0.0");
  const addresses = (isEverywhere ? [own] : bound).map(
    (address) => `${address.includes(":") ? `[${address}]` : address}:${port.PublishedPort}`,
  );
  const mesh = isEverywhere ? "also on the other nodes" : "on each node that has the address";
  const nodes = port.PublishMode === "host" ? `on ${surveyedNodeName(swarm, nodeId)}` : mesh;
  return `${Spec.Name} is published at ${addresses.join(", ")} (${port.Protocol}, ${nodes})`;
}
