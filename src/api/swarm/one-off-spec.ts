/** Derives the spec of a one-off (see `swarm/specs/one-off.ts`) from its service. This module is pure. */
import { clone, create } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  EndpointSpec_ResolutionMode,
  type ServiceSpec,
  ServiceSpecSchema,
  TaskSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  HealthConfigSchema,
  MountSchema,
  PlacementSchema,
  RestartPolicy_RestartCondition,
  RestartPolicySchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { invalid } from "../../base/errors.ts";
import { bool, type Decoded, dict, list, optional, str, struct } from "../../base/go-json.ts";
import { liveLabels } from "../../base/labels/values.ts";
import { ONE_OFF_LABEL, ONE_OFF_STACK_LABEL, STACK_LABEL } from "../../base/policy/identity.ts";
import { attachmentConfigs } from "../../swarm/manager/deciding/allocator/plan.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { accessOf } from "../../swarm/volumes/access.ts";
import { mountShape, mountToProto } from "./convert/mount.ts";

export const oneOffRequest = struct({
  Name: str,
  Entrypoint: optional(list(str)),
  Cmd: list(str),
  Env: list(str),
  Labels: dict(str),
  Mounts: list(mountShape),
  User: str,
  WorkingDir: str,
  KeepHostname: bool,
  CapAdd: list(str),
  CapDrop: list(str),
  Tty: bool,
  OpenStdin: bool,
  Attach: bool,
  AutoRemove: bool,
});
export type OneOffRequest = Decoded<typeof oneOffRequest>;

/** The labels that decide what a task may run with, besides those of the network policy. */
const inheritedLabels = ["skein.devices", "skein.image.source"];
/** Long enough for a client to read the exit status. */
const AUTO_REMOVE_KEEP = "1m";

/** The values of a request are text, whereas those of a spec are templates. */
const literal = (text: string): string => text.replaceAll("{{", '{{"{{"}}');
const variableName = (entry: string) => entry.split("=", 1)[0];
const capability = (name: string) => (/^(?:ALL$|CAP_)/i.test(name) ? name : `CAP_${name}`).toUpperCase();

/** A one-off gets no requests, so it has neither the service's domains nor the HTTPS proxy's network. */
export function oneOffSpec(service: Service, request: OneOffRequest, name: string, proxyNetworkId = ""): ServiceSpec {
  const task = clone(TaskSpecSchema, service.spec?.task ?? create(TaskSpecSchema));
  const container = containerOf(task);
  if (!container) throw invalid("service does not use container tasks");
  const labels = service.spec?.annotations?.labels ?? {};

  if (accessOf(service.spec?.annotations) !== "none" && !request.Entrypoint && request.Cmd.length === 0) {
    const job = nameOf(service);
    throw invalid(
      `${job} is a backup or restore job, and a one-off would not protect the volumes; use skein job run ${job}`,
    );
  }
  // A proxy would route to a service with all of the labels, so only those that templates name are inherited.
  const templates =
    JSON.stringify([
      container.env,
      container.hostname,
      container.mounts.map(({ source, target }) => [source, target]),
    ]).match(/\{\{.*?\}\}/g) ?? [];
  const isInherited = (label: string) =>
    inheritedLabels.includes(label) ||
    (label !== STACK_LABEL && !label.startsWith("skein.") && templates.some((text) => text.includes(label)));

  // As in Compose, a new entrypoint drops the service's command. An entrypoint of one empty word clears the image's.
  if (request.Entrypoint) container.command = request.Entrypoint.length > 0 ? request.Entrypoint : [""];
  if (request.Entrypoint || request.Cmd.length > 0) container.args = request.Cmd;
  const variables = new Map(
    [...container.env, ...request.Env.map(literal)].map((entry) => [variableName(entry), entry]),
  );
  container.env = [...variables.values()];
  const mounts = [...container.mounts, ...request.Mounts.map((mount) => create(MountSchema, mountToProto(mount)))];
  container.mounts = [...new Map(mounts.map((mount) => [mount.target, mount])).values()];
  const added = request.CapAdd.map(capability);
  const dropped = request.CapDrop.map(capability);
  container.capabilityAdd = [...container.capabilityAdd.filter((own) => !dropped.includes(own)), ...added];
  container.capabilityDrop = [...container.capabilityDrop.filter((own) => !added.includes(own)), ...dropped];
  container.user = request.User || container.user;
  container.dir = request.WorkingDir || container.dir;
  if (!request.KeepHostname) container.hostname = "";
  container.tty = request.Tty;
  container.openStdin = request.OpenStdin;
  // A proxy would route to a container with the service's labels, and a failed check would end the command.
  container.labels = request.Labels;
  container.healthcheck = create(HealthConfigSchema, { test: ["NONE"] });

  task.networks = attachmentConfigs(service)
    .filter(({ target }) => target !== proxyNetworkId)
    .map((attachment) => ({ ...attachment, aliases: [], addresses: [] }));
  task.restart = create(RestartPolicySchema, { condition: RestartPolicy_RestartCondition.NONE });
  task.placement ??= create(PlacementSchema);
  // The command must fit beside the service's own task, even on a node that is fully booked.
  if (task.resources?.reservations) Object.assign(task.resources.reservations, { nanoCpus: 0n, memoryBytes: 0n });
  return create(ServiceSpecSchema, {
    annotations: {
      name,
      labels: {
        ...Object.fromEntries(
          Object.entries(liveLabels(labels)).filter(([label]) => !label.startsWith("skein.https.")),
        ),
        ...Object.fromEntries(Object.entries(labels).filter(([label]) => isInherited(label))),
        [ONE_OFF_LABEL]: nameOf(service),
        ...(labels[STACK_LABEL] && { [ONE_OFF_STACK_LABEL]: labels[STACK_LABEL] }),
        ...(request.Attach && { "skein.run.attach": "true" }),
        ...(request.AutoRemove && { "skein.run.keep": AUTO_REMOVE_KEEP }),
        "skein.placement.writers": "multiple",
      },
    },
    task,
    mode: { case: "replicated", value: { replicas: 1n } },
    endpoint: { mode: EndpointSpec_ResolutionMode.DNSRR },
  });
}
