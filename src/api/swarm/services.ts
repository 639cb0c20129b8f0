/**
 * The routes of `docker service` (/services). Responses to a create or an update include warnings about its effects.
 */
import { create } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { type ContainerSpec, ContainerSpec_PullOptionsSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { strict } from "../../base/go-json.ts";
import { forbidden, invalid } from "../../base/errors.ts";
import { randomName } from "../../engine/containers/config/names.ts";
import { inheritCredentials } from "../../engine/swarm/images/credentials.ts";
import type { Filters } from "../../engine/types.ts";
import { emptyPasswordRefusal, updateWithPasswordFirst } from "../../swarm/https/password-first.ts";
import { withDefaults } from "../../swarm/specs/defaults.ts";
import { serviceStatuses } from "../../swarm/status/service-status.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { empty, json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { type ServiceSpecJson, serviceSpec, serviceSpecToProto, serviceToJson } from "./convert/service.ts";
import { acceptFilters, byLabels, byPrefix, byValue } from "./filters.ts";
import { logsReply } from "./logs.ts";
import {
  controlOf,
  findNetwork,
  findService,
  parseBoolParameter,
  type SwarmApi,
  swarmRoute,
  versionParameter,
} from "./lookup.ts";
import { managerOf } from "./https.ts";
import { specForApiVersion } from "./versions.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { otherVolumeWarnings } from "./start-warnings.ts";
import { creationWarnings, specChangeWarnings, storedServiceWarnings } from "./write-warnings.ts";

const modeNames = {
  replicated: "replicated",
  global: "global",
  replicatedJob: "replicated-job",
  globalJob: "global-job",
} as const;

function listServices(control: ControlApi, filters: Filters): Service[] {
  acceptFilters(filters, ["name", "id", "label", "mode", "runtime"]);
  return control.services().filter((service) => {
    const mode = service.spec?.mode.case;
    return (
      byValue(filters, "runtime", "container") &&
      byPrefix(filters, "name", service.spec?.annotations?.name ?? "") &&
      byPrefix(filters, "id", service.id) &&
      byLabels(filters, "label", service.spec?.annotations?.labels) &&
      byValue(filters, "mode", mode ? modeNames[mode] : "")
    );
  });
}

/** Resolves network names to IDs. A local-scope network is refused with Docker's error. */
function resolveNetworks(api: SwarmApi, control: ControlApi, spec: ServiceSpecJson): void {
  const own = spec.TaskTemplate.Networks;
  for (const attachment of own.length ? own : spec.Networks) {
    try {
      attachment.Target = findNetwork(control, attachment.Target).id;
    } catch (error) {
      const local = api.localNetwork(attachment.Target);
      if (local?.scope !== "local") throw error;
      if (["bridge", "host", "none"].includes(local.name)) {
        attachment.Target = findNetwork(control, local.name).id;
        continue;
      }
      throw forbidden(
        `The network ${local.name} cannot be used with services. Only networks scoped to the swarm can be used, ` +
          "such as those created with the overlay driver.",
      );
    }
  }
}

const auth = (request: ApiRequest): string => {
  const header = request.headers["x-registry-auth"];
  return typeof header === "string" ? header : "";
};

const containerOf = (service: Service, which: "spec" | "previousSpec"): ContainerSpec | undefined => {
  const runtime = service[which]?.task?.runtime;
  return runtime?.case === "container" ? runtime.value : undefined;
};

/** Returns the spec whose credentials apply to an update that sends none. */
function credentialSource(service: Service, from: string): ContainerSpec | undefined {
  if (from !== "" && from !== "spec" && from !== "previous-spec") throw invalid("unsupported registryAuthFrom value");
  if (from === "previous-spec" && !service.previousSpec) throw invalid("service does not have a previous spec");
  return containerOf(service, from === "previous-spec" ? "previousSpec" : "spec");
}

/** Clients before API 1.30 expect the daemon to pin images to a digest, and get a warning if it did not. */
function pinWarnings(request: ApiRequest, image: string): string[] {
  if (request.atLeast("1.30") || image.includes("@sha256:")) return [];
  return [
    `image ${image} could not be accessed on a registry to record\nits digest. Each node will access ${image} ` +
      "independently,\npossibly leading to different nodes running different\nversions of the image.\n",
  ];
}

function hasSwapWithoutLimit(spec: Service["spec"]): boolean {
  const resources = spec?.task?.resources;
  return resources?.swapBytes !== undefined && !resources.limits?.memoryBytes;
}

export async function readSpec(api: SwarmApi, control: ControlApi, request: ApiRequest, updated?: string) {
  // `strict` is for a spec that a person has written, in which a field that Docker would ignore is a mistake.
  const isStrict = request.query.bool("strict");
  const body = specForApiVersion(await request.json(isStrict ? strict(serviceSpec) : serviceSpec), request);
  return await resolveSpec(api, control, request, body, updated);
}

export async function resolveSpec(
  api: SwarmApi,
  control: ControlApi,
  request: ApiRequest,
  body: ServiceSpecJson,
  updated?: string,
) {
  if (updated !== undefined) body.Name ||= findService(control, updated).spec?.annotations?.name ?? "";
  if (body.Name === "") {
    const taken = new Set(control.services().map((service) => service.spec?.annotations?.name));
    body.Name = randomName((name) => taken.has(name));
  }
  resolveNetworks(api, control, body);
  const spec = serviceSpecToProto(body);
  const runtime = spec.task?.runtime;
  if (runtime?.case !== "container") throw invalid("service does not use container tasks");
  const service = updated === undefined ? undefined : findService(control, updated);
  const opening = emptyPasswordRefusal(body.Labels, service, control);
  if (opening) throw invalid(opening);
  // An earlier release accepted such a spec, and its service must remain open to scaling and updates.
  if (hasSwapWithoutLimit(spec) && !hasSwapWithoutLimit(service?.spec))
    throw invalid("memory swap provided, but no memory-limit was set");
  const container = runtime.value;
  const registryAuth = auth(request);
  if (registryAuth) container.pullOptions = create(ContainerSpec_PullOptionsSchema, { registryAuth });
  const authWarnings =
    service && !registryAuth
      ? inheritCredentials(container, credentialSource(service, request.query.string("registryAuthFrom")))
      : [];
  // Distinguish a spec written from scratch, as by `stack deploy`, from an edit of an inspected spec, as by
  // `service update`. An inspected spec always states its runtime.
  const isWhole = body.TaskTemplate.Runtime === "";
  const isRollback = request.query.string("rollback") === "previous";
  const imageWarnings = isRollback
    ? []
    : [...authWarnings, ...(await api.pinImage({ control, spec, service, isWhole }))];
  return { spec, container, imageWarnings };
}

export function serviceRoutes(api: SwarmApi): ApiRoute[] {
  return [
    swarmRoute("GET", "/services", (request) => {
      const control = controlOf(api);
      const services = listServices(control, request.query.filters());
      if (!request.atLeast("1.41") || !parseBoolParameter(request, "status")) {
        return json(services.map((service) => serviceToJson(service)));
      }
      const statuses = serviceStatuses(services, control.tasks(), control.nodes());
      return json(services.map((service) => serviceToJson(service, statuses.get(service.id))));
    }),

    swarmRoute("POST", "/services/create", async (request) => {
      const control = controlOf(api);
      const { spec, container, imageWarnings } = await readSpec(api, control, request);
      const warnings = [...imageWarnings, ...pinWarnings(request, container.image), ...creationWarnings(control, spec)];
      const service = await control.createService(spec);
      warnings.push(...storedServiceWarnings(control, { pins: [] }, service));
      return json({ ID: service.id, ...(warnings.length && { Warnings: warnings }) }, 201);
    }),

    swarmRoute("GET", "/services/:id", (request) => {
      const service = findService(controlOf(api), request.params.id);
      return json(serviceToJson(parseBoolParameter(request, "insertDefaults") ? withDefaults(service) : service));
    }),

    swarmRoute("POST", "/services/:id/update", async (request) => {
      const control = controlOf(api);
      const version = versionParameter(request, "service");
      const { spec, container, imageWarnings } = await readSpec(api, control, request, request.params.id);
      const service = findService(control, request.params.id);
      const rollback = request.query.string("rollback");
      if (!["", "none", "previous"].includes(rollback)) throw invalid(`unrecognized rollback option ${rollback}`);
      const warnings = [
        ...imageWarnings,
        ...pinWarnings(request, container.image),
        ...specChangeWarnings(control, service, spec, rollback === "previous"),
      ];
      const before = { service, pins: control.pins(nameOf(service)) };
      const updated =
        rollback === "previous"
          ? await control.updateService(service.id, version, spec, true)
          : await updateWithPasswordFirst(managerOf(api, request.signal), service, version, spec);
      warnings.push(...storedServiceWarnings(control, before, updated));
      warnings.push(...(await otherVolumeWarnings(api, control, service, updated)));
      return json({ Warnings: warnings.length ? warnings : null });
    }),

    swarmRoute("DELETE", "/services/:id", async ({ params }) => {
      const control = controlOf(api);
      await control.removeService(findService(control, params.id).id);
      return empty(200);
    }),

    swarmRoute("GET", "/services/:id/logs", (request) => {
      const control = controlOf(api);
      const service = findService(control, request.params.id);
      return logsReply(control, request, service.spec?.task, { serviceIds: [service.id], nodeIds: [], taskIds: [] });
    }),
  ];
}
