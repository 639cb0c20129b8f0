/** What needs a secret or a config. Its removal, the expiry of its versions and its listing share this. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec, TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { ContentUses } from "../../../../base/stacks/uses.ts";
import { siteSecretsOf } from "../../../https/validate.ts";
import { allReleases, restorableSpecs } from "../../../releases/records.ts";
import { stackOf } from "../../../specs/start-order.ts";
import { nameOf } from "../../../status/names.ts";
import { internalSecrets } from "../../../store/internal-secrets.ts";
import type { Reader } from "../../../store/memory.ts";
import { dependenciesOf, isOver } from "../../common/tasks.ts";
import { tasksKeptWithData } from "../../deciding/volumes/index.ts";
import { specsInUse } from "../../deciding/jobs/record.ts";

const mountedBy = (task: TaskSpec | undefined): string[] => Object.values(dependenciesOf(task)).flat();
const neededBy = (spec: ServiceSpec | undefined, view: Reader): string[] => [
  ...mountedBy(spec?.task),
  ...siteSecretsOf(spec, view),
];

/** The IDs of the secrets and configs that cannot be removed while the service exists. */
export const contentsInUse = (service: Service, view: Reader): string[] => [
  ...specsInUse(service).flatMap(({ task }) => mountedBy(task)),
  ...tasksKeptWithData(service, view).flatMap(({ spec }) => mountedBy(spec)),
  ...siteSecretsOf(service.spec, view),
];

/** By ID. An unused secret or config has no entry. */
export function contentUses(view: Reader): Map<string, ContentUses> {
  const uses = new Map<string, { [Key in keyof ContentUses]: ContentUses[Key][number][] }>();
  const usesOf = (id: string) => uses.getOrInsertComputed(id, () => ({ services: [], rollbacks: [], releases: [] }));
  for (const service of view.all("service")) {
    const current = new Set(contentsInUse(service, view));
    for (const id of current) usesOf(id).services.push(nameOf(service));
    for (const id of new Set(neededBy(service.previousSpec, view)).difference(current))
      usesOf(id).rollbacks.push(nameOf(service));
  }
  for (const task of view.all("task").filter((task) => !isOver(task))) {
    const name = task.serviceAnnotations?.name ?? "";
    for (const { services, rollbacks } of mountedBy(task.spec).map(usesOf))
      if (!services.includes(name) && !rollbacks.includes(name)) rollbacks.push(name);
  }
  for (const release of allReleases({ internalSecrets: (prefix) => internalSecrets(view, prefix) })) {
    const specs = restorableSpecs(release);
    for (const id of new Set(specs.flatMap((spec) => neededBy(spec, view))))
      usesOf(id).releases.push({ stack: stackOf(specs[0]), number: release.number });
  }
  return uses;
}
