/** Read-only routes under /skein/v1 that a client uses, with the dry runs, to compare a stack file with its stack. */
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { withDefaults } from "../../swarm/specs/defaults.ts";
import { hasContent } from "../../swarm/manager/serving/control/dependencies.ts";
import { checkSpecAlone } from "../../swarm/manager/deciding/validation/specs.ts";
import { dataWarnings } from "../../swarm/volumes/pin-warnings.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { configSpec, configSpecToProto, secretSpec, secretSpecToProto } from "./convert/secret.ts";
import { serviceSpec, type ServiceSpecJson, serviceSpecToProto, serviceToJson } from "./convert/service.ts";
import { controlOf, findConfig, findSecret, type SwarmApi, swarmRoute } from "./lookup.ts";
import { specForApiVersion } from "./versions.ts";

/** The spec as `service inspect` would show it. */
export const inspectedSpec = (spec: ServiceSpec) => serviceToJson(withDefaults(create(ServiceSchema, { spec }))).Spec;

export function normalizedSpec(control: ControlApi, body: ServiceSpecJson) {
  for (const attachment of body.TaskTemplate.Networks) {
    attachment.Target = control.named("network", attachment.Target)?.id ?? attachment.Target;
  }
  return inspectedSpec(serviceSpecToProto(body));
}

/** What creating or updating the service with this spec would mean for its data. */
export function dataOutlook(control: ControlApi, spec: ServiceSpec) {
  const service = control.named("service", spec.annotations?.name ?? "");
  const changed = { ...(service ?? create(ServiceSchema)), spec };
  const scalingWait = control.scalingWait(changed);
  return {
    ...(scalingWait && { scalingWait }),
    warnings: dataWarnings({ ...(service && { service }), pins: control.pins(nameOf(changed)) }, changed, control),
  };
}

export function stackPreviewRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // A spec as `service inspect` would show it. It may refer to networks, secrets and configs that do not exist yet.
    // With `check`, a spec that is invalid in itself is refused.
    swarmRoute("POST", "/skein/v1/services/normalize", async (request) => {
      const body = specForApiVersion(await request.json(serviceSpec), request);
      const control = controlOf(api);
      const normalized = normalizedSpec(control, body);
      if (request.query.bool("check"))
        checkSpecAlone(serviceSpecToProto(body), control.named("service", body.Name), control.nodes().length);
      return json(normalized);
    }),
    // The warnings about pins and data that creating or updating the service with this spec would give.
    // `scalingWait` says why its replicas after the first would wait.
    swarmRoute("POST", "/skein/v1/services/warnings", async (request) => {
      const body = specForApiVersion(await request.json(serviceSpec), request);
      return json(dataOutlook(controlOf(api), serviceSpecToProto(body)));
    }),
    // Whether a secret's spec has other content than the stored one.
    swarmRoute("POST", "/skein/v1/secrets/:id/plan", async (request) => {
      const spec = secretSpecToProto(await request.json(secretSpec));
      return json({ changed: !hasContent(findSecret(controlOf(api), request.params.id), spec) });
    }),
    // Whether a config's spec has other content than the stored one.
    swarmRoute("POST", "/skein/v1/configs/:id/plan", async (request) => {
      const spec = configSpecToProto(await request.json(configSpec));
      return json({ changed: !hasContent(findConfig(controlOf(api), request.params.id), spec) });
    }),
    // The swarm's networks. Unlike /networks, this has the ids by which services refer to `host` and `bridge`, and only
    // the subnets that were asked for.
    swarmRoute("GET", "/skein/v1/swarm/networks", () =>
      json(
        controlOf(api)
          .networks()
          .map(({ id, spec }) => ({
            Id: id,
            Name: spec?.annotations?.name ?? "",
            Driver: spec?.driverConfig?.name || "overlay",
            Options: spec?.driverConfig?.options ?? {},
            Internal: spec?.internal ?? false,
            Attachable: spec?.attachable ?? false,
            Labels: spec?.annotations?.labels ?? {},
            Subnets: spec?.ipam?.configs.map(({ subnet }) => subnet).filter(Boolean) ?? [],
          })),
      ),
    ),
  ];
}
