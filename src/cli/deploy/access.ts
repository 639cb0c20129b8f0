/** Lists what a plan's services may reach beyond their containers, and what keeps them on a node. This file is pure. */
import { isObject, valueAt } from "../../base/collections/object.ts";
import type { RunningStack } from "../../base/stacks/running.ts";
import { listAt } from "../../base/stacks/specs.ts";
import { deployedSpec, type SwarmSurvey, surveyedNodeName } from "./translate/inputs.ts";

export function hostAccess(spec: unknown, networks: RunningStack["networks"]): string[] {
  const { Labels, TaskTemplate } = deployedSpec(spec, "");
  const container = valueAt(spec, ["TaskTemplate", "ContainerSpec"]);
  const paths = TaskTemplate.ContainerSpec.Mounts.flatMap(({ Type, Source, ReadOnly, VolumeOptions }) => {
    const { device = "", o: options = "" } = VolumeOptions.DriverConfig.Options;
    const path = Type === "bind" ? Source : /^\/(?!\/)/.test(device) || /\br?bind\b/.test(options) ? device : "";
    if (path.endsWith(".sock")) return `the socket ${path}`;
    return path ? `${ReadOnly ? "reads" : "writes"} the host path ${path}` : [];
  });
  const capabilities = listAt(container, "CapabilityAdd");
  const hostNetworks = ["host", ...networks.flatMap(({ Id, Name }) => (Name === "host" ? Id : []))];
  const usesHostNetwork = listAt(spec, "TaskTemplate", "Networks").some(
    (attachment) => isObject(attachment) && hostNetworks.includes(String(attachment.Target)),
  );
  return [
    ...new Set(paths),
    capabilities.length > 0 && `the capabilities ${capabilities.join(", ")}`,
    Labels["skein.devices"] && `the devices ${Labels["skein.devices"]}`,
    usesHostNetwork && "the host's network",
    valueAt(container, ["Privileges", "Seccomp", "Mode"]) === "unconfined" && "seccomp=unconfined",
    valueAt(container, ["Privileges", "AppArmor", "Mode"]) === "disabled" && "apparmor=unconfined",
  ].flatMap((line) => line || []);
}

/** Describes the pin and the constraints that `after` has and `before` lacks. */
export function newTies(before: unknown, after: unknown, swarm: SwarmSurvey): string[] {
  const old = deployedSpec(before, "");
  const { Labels, TaskTemplate } = deployedSpec(after, "");
  const isPinned = (labels: typeof Labels) => labels["skein.placement.stay"] === "true";
  const constraints = TaskTemplate.Placement.Constraints.filter(
    (constraint) => !old.TaskTemplate.Placement.Constraints.includes(constraint),
  ).map((constraint) => {
    const nodeId = /^node\.id==(.*)/.exec(constraint)?.[1];
    return `runs only ${nodeId ? `on ${surveyedNodeName(swarm, nodeId)}` : `where ${constraint}`}`;
  });
  const pin = "pinned to the node of its data: it waits while that node is down, instead of failing over";
  return [...(isPinned(Labels) && !isPinned(old.Labels) ? [pin] : []), ...constraints];
}
