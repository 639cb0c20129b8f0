/** `/skein/v1/stacks/NAME/plan`: applies a deploy's recorded requests to a copy of the store, and reports the outcome. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { invalid, messageOf, withoutRpcPrefix } from "../../base/errors.ts";
import { anything, bool, type Decoded, dict, list, str, struct } from "../../base/go-json.ts";
import { isBuildTag } from "../../base/image-reference.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { passwordsFirst } from "../../base/stacks/password-order.ts";
import { withContentIds } from "../../base/stacks/specs.ts";
import type { PlannedService, RehearsedDeploy } from "../../base/stacks/types.ts";
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import { networkCreate } from "../../engine/request-schemas.ts";
import { fromNetworkCreate } from "../../engine/swarm/network-spec.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { imageIdentity, isSameServiceSpec } from "../../swarm/releases/restored-spec.ts";
import { containerOf, isImmutable } from "../../swarm/specs/image-pin.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import { versionOf } from "../../swarm/store/objects.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { configSpec, configSpecToProto, secretSpec, secretSpecToProto } from "./convert/secret.ts";
import { serviceSpec } from "./convert/service.ts";
import { planViewOf } from "./dry-run.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";
import { resolveSpec } from "./services.ts";
import { dataOutlook, inspectedSpec, normalizedSpec } from "./stack-preview.ts";
import { specForApiVersion } from "./versions.ts";
import { creationWarnings, specChangeWarnings, storedServiceWarnings } from "./write-warnings.ts";

/** Room for dozens of configs of the largest size, in base64. */
const MAX_BODY_BYTES = 96 << 20;

const recordedDeploy = struct({
  networks: list(networkCreate),
  contents: list(struct({ kind: str, placeholder: str, spec: anything })),
  removed: list(str),
  services: list(struct({ spec: anything, wasLookedUp: bool })),
});
type RecordedDeploy = Decoded<typeof recordedDeploy>;

const problemText = (subject: string, error: unknown): string => `${subject}: ${withoutRpcPrefix(messageOf(error))}`;

/**
 * Writes the specs to `draft`, in an order in which each is accepted: two services may swap their start order. Returns
 * that order with the previews, the warnings about the specs that change, and the refusals.
 */
export async function rehearseSpecs(api: SwarmApi, draft: ControlApi, specs: readonly ServiceSpec[]) {
  const previews = new Map<string, PlanView | undefined>();
  const problems = new Map<string, string>();
  const warnings = new Map<string, string[]>();
  for (let accepted = -1; accepted < previews.size;) {
    accepted = previews.size;
    for (const spec of passwordsFirst(specs, ({ annotations }) => annotations?.labels)) {
      const name = spec.annotations?.name ?? "";
      if (previews.has(name)) continue;
      const stored = draft.named("service", name);
      try {
        const preview = stored && draft.previewService(stored.id, versionOf(stored), spec, false);
        const isChanged = !stored?.spec || !isSameServiceSpec(stored.spec, spec);
        const before = { ...(stored && { service: stored }), pins: stored ? draft.pins(nameOf(stored)) : [] };
        const known = !isChanged
          ? []
          : stored
            ? specChangeWarnings(draft, stored, spec, false, specs)
            : creationWarnings(draft, spec, specs);
        const written = await (stored
          ? draft.updateService(stored.id, versionOf(stored), spec, false)
          : draft.createService(spec));
        if (isChanged) warnings.set(name, [...known, ...storedServiceWarnings(draft, before, written)]);
        previews.set(name, preview && planViewOf(api, preview));
        problems.delete(name);
      } catch (error) {
        // The ID of a service that does not exist yet means nothing to the user.
        problems.set(name, problemText(`service ${name}`, error).replace(/ \([a-z0-9]{25}\)/, ""));
      }
    }
  }
  return { previews, warnings, problems: [...problems.values()] };
}

/** Returns the ID that the secret or config has afterwards. */
async function writeContent(draft: ControlApi, { kind, spec: body }: RecordedDeploy["contents"][number]) {
  const { Name: name, Labels } = struct({ Name: str, Labels: dict(str) })(body, "");
  const stored = draft.named(kind === "secret" ? "secret" : "config", name);
  try {
    if (kind === "secret") {
      const spec = secretSpecToProto(secretSpec(body, ""));
      await (stored ? draft.updateSecret(stored.id, versionOf(stored), spec) : draft.createSecret(spec));
    } else {
      const spec = configSpecToProto(configSpec(body, ""));
      await (stored ? draft.updateConfig(stored.id, versionOf(stored), spec) : draft.createConfig(spec));
    }
  } catch (error) {
    const owner = stored?.spec?.annotations?.labels[STACK_LABEL];
    if (owner && owner !== Labels[STACK_LABEL])
      throw invalid(
        `${kind} ${name} belongs to the stack ${owner}, and was not changed; give it another name, or share it with external: true`,
      );
    throw invalid(problemText(`${kind} ${name}`, error));
  }
  const id = draft.named(kind === "secret" ? "secret" : "config", name)?.id ?? "";
  return { name, id, isNew: !stored, isChanged: id !== stored?.id };
}

/** A tag that no digest follows may name any image, so the specs do not show which one the managers have chosen. */
function newImageOf(control: ControlApi, service: Service, spec: ServiceSpec): string | undefined {
  const container = containerOf(spec.task);
  if (!container || isImmutable(container.image) || isBuildTag(container.image)) return undefined;
  if (imageIdentity(container) === imageIdentity(containerOf(service.spec?.task))) return undefined;
  const variants = container.imagePin?.variants.map(
    ({ id, nodeId }) => `${id.replace("sha256:", "").slice(0, 12)} of ${nodeNameOf(control.node(nodeId)) || nodeId}`,
  );
  const chosen = variants?.join(" or ") || container.registryImage?.digest;
  return chosen && `${container.image} (${chosen})`;
}

async function rehearseDeploy(api: SwarmApi, request: ApiRequest, recorded: RecordedDeploy) {
  const control = controlOf(api);
  const draft = control.draft();
  for (const name of recorded.removed) {
    const service = draft.named("service", name);
    if (service) await draft.removeService(service.id);
  }
  for (const network of recorded.networks) {
    try {
      if (api.localNetwork(network.Name)?.name === network.Name) throw invalid("a network with this name exists");
      await draft.createNetwork(fromNetworkCreate(network));
    } catch (error) {
      throw invalid(problemText(`network ${network.Name}`, error));
    }
  }

  const contents: RehearsedDeploy["contents"][number][] = [];
  const draftIds = new Map<string, string>();
  const storedIds = new Map<string, string>();
  for (const content of recorded.contents) {
    const kind = content.kind === "secret" ? "secret" : "config";
    const { name, id, isNew, isChanged } = await writeContent(draft, content);
    draftIds.set(content.placeholder, id);
    if (control[kind](id)) storedIds.set(content.placeholder, id);
    if (isChanged) contents.push({ kind, name, isNew });
  }

  const problems: string[] = [];
  const bodyOf = (spec: unknown, ids: typeof draftIds) =>
    specForApiVersion(serviceSpec(withContentIds(spec, ids), ""), request);
  const resolve = async ({ spec: given, wasLookedUp }: RecordedDeploy["services"][number]) => {
    const body = bodyOf(given, draftIds);
    const service: Service | undefined = control.named("service", body.Name);
    try {
      // Choosing the image of a new service refuses nothing, and may take seconds unless the registry has been asked.
      const pinImage: SwarmApi["pinImage"] = async (deployment) =>
        service || wasLookedUp ? await api.pinImage({ ...deployment, control, wasLookedUp }) : [];
      const { spec, container, imageWarnings } = await resolveSpec(
        { ...api, pinImage },
        draft,
        request,
        body,
        service?.id,
      );
      const { warnings, scalingWait } = dataOutlook(control, spec);
      const before = service?.spec && inspectedSpec(service.spec);
      const after = normalizedSpec(control, bodyOf(given, storedIds));
      const newImage = service && newImageOf(control, service, spec);
      const notes = { ...(newImage && { newImage }), ...(scalingWait && { scalingWait }) };
      const pinned = container.imagePin && { isImagePinned: true };
      return [{ spec, imageWarnings, view: { name: body.Name, before, after, warnings, ...notes, ...pinned } }];
    } catch (error) {
      problems.push(problemText(`service ${body.Name}`, error));
      return [];
    }
  };
  const resolved = (await Promise.all(recorded.services.map(resolve))).flat();
  const specs = resolved.map(({ spec }) => spec);
  const { previews, warnings, problems: refusals } = await rehearseSpecs(api, draft, specs);
  if (problems.length + refusals.length > 0) throw invalid([...problems, ...refusals].sort().join("\n"));
  const services = [...previews].flatMap(([name, plan]): PlannedService<PlanView>[] =>
    resolved.flatMap(({ view, imageWarnings }) =>
      view.name === name
        ? { ...view, ...(plan && { plan }), writeWarnings: [...imageWarnings, ...(warnings.get(name) ?? [])] }
        : [],
    ),
  );
  return { services, contents };
}

export function stackPlanRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // What the recorded requests of `docker stack deploy` would do. It fails if the managers would refuse any of them.
    swarmRoute("POST", "/skein/v1/stacks/:name/plan", async (request) => {
      const recorded = await request.json(recordedDeploy, { maxBytes: MAX_BODY_BYTES });
      return json((await rehearseDeploy(api, request, recorded)) satisfies RehearsedDeploy<PlanView>);
    }),
  ];
}
