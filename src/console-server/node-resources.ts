/** Routes for the resources of individual nodes: usage history, devices, volumes and images. */

import { call, type EngineAddress } from "../base/engine-client.ts";
import { SkeinError } from "../base/errors.ts";
import { anything, bool, dict, int, list, optional, str, struct } from "../base/go-json.ts";
import { familiar, isImageReference, normalise, withDefaultTag } from "../base/image-reference.ts";
import { STACK_LABEL } from "../base/policy/identity.ts";
import { recordAudit } from "./audit.ts";
import { queryAcrossNodes } from "./node-queries.ts";
import { type ConsoleRoute, consoleRoute, type PageRequest, pageJson } from "./routes.ts";
import type { ListedVolume, NodeDevices, NodeImage, ResourceUsers } from "./types.ts";

const SERVICE_LABEL = "com.docker.swarm.service.name";
/** The timeout for measuring the sizes of a node's volumes, which reads all their directories. */
const MEASURE_TIMEOUT_MS = 25_000;

const containersShape = list(
  struct({ Names: list(str), ImageID: str, Labels: dict(str), Mounts: list(struct({ Type: str, Name: str })) }),
);
const volumesShape = struct({
  Volumes: list(
    struct({
      Name: str,
      Driver: str,
      CreatedAt: str,
      Labels: dict(str),
      Status: dict(anything),
      UsageData: optional(struct({ Size: int })),
    }),
  ),
});
const usesShape = list(struct({ reference: str, service: str, isPinned: bool }));
const imagesShape = list(struct({ Id: str, RepoTags: list(str), RepoDigests: list(str), Size: int, Created: int }));

const resource = optional(struct({ Kind: str, Value: anything }));
const nodeShape = struct({
  Description: struct({
    Engine: struct({ Plugins: list(struct({ Type: str, Name: str })) }),
    Resources: struct({
      GenericResources: list(struct({ NamedResourceSpec: resource, DiscreteResourceSpec: resource })),
    }),
  }),
});

/** The devices that a node lets tasks share, and the generic resources that tasks reserve. */
function devicesOf(node: unknown): NodeDevices {
  const { Engine, Resources } = nodeShape(node, "").Description;
  const features = Engine.Plugins.filter(({ Type }) => Type === "Feature");
  return {
    shared: features.flatMap(({ Name }) => /^device:(.+)/.exec(Name)?.[1] ?? []),
    reservable: Resources.GenericResources.flatMap(
      (resource) => resource.NamedResourceSpec ?? resource.DiscreteResourceSpec ?? [],
    ).map(({ Kind, Value }) => `${Kind}=${Value}`),
  };
}

type Get = (path: string) => Promise<unknown>;
type Containers = ReturnType<typeof containersShape>;

const containersOf = async (get: Get) => containersShape(await get("/containers/json?all=1"), "");

function usersOf(containers: Containers = []): ResourceUsers {
  return {
    services: [...new Set(containers.flatMap(({ Labels }) => Labels[SERVICE_LABEL] ?? []))],
    containers: containers.flatMap(({ Labels, Names }) => (Labels[SERVICE_LABEL] ? [] : (Names[0]?.slice(1) ?? []))),
  };
}

type Uses = ReadonlyMap<string, ReturnType<typeof usesShape>>;

/** What the managers need, by reference. A service that is scaled to zero, or a release, has no container that shows it. */
async function usesOf(target: EngineAddress, kind: "images" | "volumes", signal: AbortSignal): Promise<Uses> {
  const uses = await call(target, { path: `/skein/v1/uses/${kind}`, signal }).catch((error) => {
    // The engine is not a manager.
    if (error instanceof SkeinError && error.code === "unavailable") return [];
    throw error;
  });
  return Map.groupBy(usesShape(uses, ""), ({ reference }) => reference);
}

function sealOf({ move, movedTo }: Readonly<Record<string, unknown>>): Pick<ListedVolume, "sealed"> {
  return typeof move === "string" ? { sealed: { reason: move, ...(typeof movedTo === "string" && { movedTo }) } } : {};
}

async function volumesOf(get: Get, measure: boolean, uses: Uses): Promise<ListedVolume[]> {
  // Newer API versions of system/df have another layout.
  const { Volumes } = volumesShape(await get(measure ? "/v1.47/system/df?type=volume" : "/volumes"), "");
  const mounts = (await containersOf(get)).flatMap((container) =>
    container.Mounts.filter(({ Type }) => Type === "volume").map(({ Name }) => ({ ...container, volume: Name })),
  );
  const byVolume = Map.groupBy(mounts, ({ volume }) => volume);
  return Volumes.map(({ Name, Driver, CreatedAt, Labels, Status, UsageData }) => ({
    name: Name,
    driver: Driver,
    stack: Labels[STACK_LABEL] ?? "",
    created: Date.parse(CreatedAt) || 0,
    ...usersOf(byVolume.get(Name)),
    ...(Driver === "local" && sealOf(Status)),
    neededBy: (uses.get(Name) ?? []).map(({ service }) => service),
    ...(UsageData && UsageData.Size >= 0 && { size: UsageData.Size }),
  }));
}

/** The name under which an engine lists an image. A digest hides the tag. */
const listedName = (image: string): string => (isImageReference(image) ? familiar(withDefaultTag(image)) : image);

async function imagesOf(get: Get, needed: Uses): Promise<NodeImage[]> {
  const images = imagesShape(await get("/images/json"), "");
  const uses = (await containersOf(get)).flatMap((container) => {
    const mounted = container.Mounts.flatMap(({ Type, Name }) => (Type === "image" ? listedName(Name) : []));
    return [container.ImageID, ...mounted].map((image) => ({ container, image }));
  });
  const containers = Map.groupBy(uses, ({ image }) => image);
  return images.map(({ Id, RepoTags, RepoDigests, Size, Created }) => {
    const keys = [Id, ...RepoTags, ...RepoDigests];
    const users = new Set(keys.flatMap((key) => containers.get(key) ?? []).map(({ container }) => container));
    const references = [Id, ...[...RepoTags, ...RepoDigests].filter(isImageReference).map(normalise)];
    const needs = references.flatMap((reference) => needed.get(reference) ?? []);
    return {
      id: Id,
      names: RepoTags.length > 0 ? RepoTags : RepoDigests,
      neededBy: needs.map(({ service }) => service),
      isPinned: needs.some(({ isPinned }) => isPinned),
      size: Size,
      created: Created * 1000,
      ...usersOf([...users]),
    };
  });
}

export function nodeResourceRoutes(target: EngineAddress): ConsoleRoute[] {
  const across = async ({ query, signal }: PageRequest, run: (get: Get) => Promise<unknown>, timeoutMs?: number) =>
    pageJson(await queryAcrossNodes(target, { nodes: query.getAll("node"), signal, timeoutMs, run }));
  // Removal works only on the connected engine, because other nodes do not accept it from a manager. It is never
  // forced.
  const removal = (type: "volume" | "image") =>
    consoleRoute("admin", "POST", `/api/${type}s/:name/remove`, async ({ params: { name = "" }, user }) => {
      await call(target, { method: "DELETE", path: `/${type}s/${encodeURIComponent(name)}` });
      await recordAudit(target, user, { type, action: "remove", id: name, name });
      return pageJson({});
    });
  return [
    consoleRoute("viewer", "GET", "/api/usage", (request) => across(request, (get) => get("/skein/v1/usage"))),
    consoleRoute("viewer", "GET", "/api/volumes", async (request) => {
      const measure = request.query.has("sizes");
      const uses = await usesOf(target, "volumes", request.signal);
      return across(request, (get) => volumesOf(get, measure, uses), measure ? MEASURE_TIMEOUT_MS : undefined);
    }),
    consoleRoute("viewer", "GET", "/api/images", async (request) => {
      const uses = await usesOf(target, "images", request.signal);
      return across(request, (get) => imagesOf(get, uses));
    }),
    consoleRoute("viewer", "GET", "/api/devices/:node", async ({ params: { node = "" }, signal }) =>
      pageJson(devicesOf(await call(target, { path: `/nodes/${encodeURIComponent(node)}`, signal }))),
    ),
    removal("volume"),
    removal("image"),
  ];
}
