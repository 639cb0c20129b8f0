/** `/skein/v1/uses`: what needs the swarm's secrets, configs, images and volumes, now or for a rollback. */
import { create } from "@bufbuild/protobuf";
import { type Config, type Secret, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { ADOPTION_PREFIX, PROJECT_RECORD_PREFIX, type ResourceUse, type UsedContent } from "../../base/stacks/uses.ts";
import { imageReferences } from "../../engine/swarm/images/uses.ts";
import { timestampMs } from "../../swarm/manager/common/defaults.ts";
import { slotModels } from "../../swarm/manager/deciding/records/pinned.ts";
import { retainedSpecs } from "../../swarm/releases/records.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { expandedSource, isBindPath, mountsOf } from "../../swarm/volumes/storage.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

function usedContents(control: ControlApi): UsedContent[] {
  const uses = control.contentUses();
  const describe = (kind: UsedContent["kind"], object: Secret | Config): UsedContent => ({
    kind,
    id: object.id,
    name: nameOf(object),
    stack: object.spec?.annotations?.labels[STACK_LABEL] ?? "",
    created: timestampMs(object.meta?.createdAt),
    versionOf: object.versionOf,
    isDeployRecord:
      kind === "config" &&
      !object.spec?.annotations?.labels[STACK_LABEL] &&
      [PROJECT_RECORD_PREFIX, ADOPTION_PREFIX].some((prefix) => nameOf(object).startsWith(`${prefix}_`)),
    ...(uses.get(object.id) ?? { services: [], rollbacks: [], releases: [] }),
  });
  return [
    ...control.secrets().map((secret) => describe("secret", secret)),
    ...control.configs().map((config) => describe("config", config)),
  ];
}

/** A pin also covers a slot that was scaled away, and a volume that its service no longer mounts. */
function volumeReferences(control: ControlApi): ResourceUse[] {
  const earlier = [...control.services().flatMap(({ previousSpec }) => previousSpec ?? []), ...retainedSpecs(control)];
  const services = [...control.services(), ...earlier.map((spec) => create(ServiceSchema, { spec }))];
  const mounted = services.flatMap((service) =>
    slotModels(service).flatMap((task) =>
      mountsOf(task)
        .filter(({ type, source }) => type === Mount_Type.VOLUME && source !== "")
        .map(({ source }) => ({ reference: expandedSource(task, source), service: nameOf(service) })),
    ),
  );
  const pinned = control
    .pins()
    .filter(({ source, serviceName }) => !isBindPath(source) && control.named("service", serviceName))
    .map(({ source, serviceName }) => ({ reference: source, service: serviceName }));
  return [...mounted, ...pinned];
}

const distinctUses = (uses: readonly ResourceUse[]): ResourceUse[] => [
  ...new Map(uses.map((use) => [JSON.stringify(use), use])).values(),
];

export function useRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // The secrets and configs, with the services and releases that need them.
    swarmRoute("GET", "/skein/v1/uses/contents", () => json(usedContents(controlOf(api)))),
    // The images that services need to run or roll back.
    swarmRoute("GET", "/skein/v1/uses/images", () => {
      const control = controlOf(api);
      return json(distinctUses(imageReferences(control.services(), control.tasks(), retainedSpecs(control))));
    }),
    // The volumes that services need to run or roll back.
    swarmRoute("GET", "/skein/v1/uses/volumes", () => json(distinctUses(volumeReferences(controlOf(api))))),
  ];
}
