/** Lists and filters containers for `docker ps`. */
import { inParallel } from "../../base/async.ts";
import { createYielder } from "../../base/yield.ts";
import { invalid } from "../../base/errors.ts";
import type { NetworkSpec } from "../../network/types.ts";
import type { Image } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import { exact, flag, knownFilters, labels, pattern } from "../filters.ts";
import { humanDuration, parseRfc3339 } from "../time.ts";
import type { Filters, Json, Unwritten } from "../types.ts";
import type { Container } from "../store/container.ts";
import { endpointOf } from "./network/endpoint.ts";
import { endpointDocument, mountDocument, sizes, withoutEmpty } from "./inspect.ts";
import { linkNames } from "./network/links.ts";
import { exposedPorts, parsePort, portList, showsPorts } from "./network/ports.ts";
import type { ContainerRecord } from "../store/container-record.ts";

const known = [
  "ancestor",
  "annotation",
  "before",
  "exited",
  "expose",
  "health",
  "id",
  "isolation",
  "is-task",
  "label",
  "name",
  "network",
  "publish",
  "since",
  "status",
  "volume",
];
const statuses = ["created", "restarting", "running", "removing", "paused", "exited", "dead"];

/** Number of writable layers measured concurrently. More would starve other disk I/O. */
const SIZE_CONCURRENCY = 8;
const healths = ["starting", "healthy", "unhealthy", "none"];

/** "Up 5 minutes (healthy)", "Exited (0) 2 hours ago". */
export function containerStatusText(container: Container, now: number): string {
  const { state } = container.record;
  const since = (time: string) => humanDuration(Math.max(0, now - (parseRfc3339(time) ?? now)));
  switch (state.status) {
    case "created":
      return "Created";
    case "removing":
      return "Removal In Progress";
    case "dead":
      return "Dead";
    case "exited":
      return `Exited (${state.exitCode}) ${since(state.finishedAt)} ago`;
    case "restarting":
      return `Restarting (${state.exitCode}) ${since(state.finishedAt)} ago`;
    case "paused":
      return `Up ${since(state.startedAt)} (Paused)`;
    case "running": {
      const health = container.health?.status;
      const suffix = health === undefined ? "" : health === "starting" ? " (health: starting)" : ` (${health})`;
      return `Up ${since(state.startedAt)}${suffix}`;
    }
  }
}

export interface ListOptions {
  readonly all: boolean;
  readonly limit?: number | undefined;
  readonly size: boolean;
  readonly manifests?: boolean;
  readonly filters: Filters;
}

export async function listContainers(ctx: EngineContext, options: ListOptions): Promise<Json[]> {
  const yieldIfDue = createYielder();
  const documents: Json[] = [];
  for (const entry of await writeContainers(ctx, options)) {
    await yieldIfDue();
    documents.push(entry.toJSON());
  }
  return documents;
}

/**
 * Like `listContainers`, but builds each document only when it is serialized, so that a large list is never all in
 * memory.
 */
export async function writeContainers(ctx: EngineContext, options: ListOptions): Promise<Unwritten[]> {
  const { filters } = options;
  knownFilters(filters, known);
  for (const status of filters.get("status") ?? []) {
    if (!statuses.includes(status)) throw invalid(`invalid filter 'status=${status}'`);
  }
  for (const health of filters.get("health") ?? []) {
    if (!healths.includes(health)) throw invalid(`Unrecognised filter value for health: ${health}`);
  }
  const yieldIfDue = createYielder();
  const dated: { container: Container; created: number }[] = [];
  for (const container of ctx.registry.all()) {
    await yieldIfDue();
    dated.push({ container, created: container.created });
  }
  const newestFirst = dated.sort((a, b) => b.created - a.created).map(({ container }) => container);
  const found = between(ctx, newestFirst, filters);
  const limit = options.limit ?? 0;
  const everything = options.all || limit > 0 || ["status", "exited"].some((name) => filters.get(name)?.length);
  const images = await ctx.runtime.images.finder();
  const requested = await ancestors(ctx, filters, images);
  const selected: Container[] = [];
  for (const container of found) {
    await yieldIfDue();
    if (limit > 0 && selected.length === limit) break;
    const runs = container.up || container.record.state.status === "restarting";
    if ((everything || runs) && matches(ctx, container, filters, requested)) selected.push(container);
  }
  const sizesOf = new Map<Container, Json>();
  if (options.size) {
    await inParallel(selected, SIZE_CONCURRENCY, async (container) => {
      // Cached sizes resolve without I/O, so this loop would block the event loop.
      await yieldIfDue();
      sizesOf.set(container, withoutEmpty(await sizes(ctx, container.record, images), ["SizeRw"]));
    });
  }
  const lookups: Lookups = {
    images,
    networks: ctx.networks.finder(),
    links: linkNames(ctx),
    manifests: options.manifests ?? false,
  };
  return selected.map((container) => ({ toJSON: () => summary(ctx, container, lookups, sizesOf.get(container)) }));
}

/** Lookups that all entries share, built once per list. */
interface Lookups {
  readonly images: (nameOrId: string) => Image | undefined;
  readonly networks: (ref: string) => NetworkSpec | undefined;
  readonly links: ReadonlyMap<string, readonly string[]>;
  readonly manifests: boolean;
}

/** `before` and `since` cut the list, which is newest first, at a container. */
function between(ctx: EngineContext, all: Container[], filters: Filters): Container[] {
  let found = all;
  for (const ref of filters.get("before") ?? []) found = found.slice(found.indexOf(ctx.registry.get(ref)) + 1);
  for (const ref of filters.get("since") ?? []) {
    const at = found.indexOf(ctx.registry.get(ref));
    found = at < 0 ? found : found.slice(0, at);
  }
  return found;
}

/** The image ids that match `ancestor`: the image itself and those that extend its layers and history. */
async function ancestors(
  ctx: EngineContext,
  filters: Filters,
  find: Lookups["images"],
): Promise<Set<string> | undefined> {
  const refs = filters.get("ancestor");
  if (!refs?.length) return undefined;
  const ids = new Set<string>();
  const all = await ctx.runtime.images.list();
  for (const ref of refs) {
    const image = find(ref);
    if (!image) continue;
    ids.add(image.id);
    for (const other of all) if (extendsImage(other, image)) ids.add(other.id);
  }
  return ids;
}

const extendsImage = (image: Image, base: Image): boolean =>
  base.layers.length > 0 &&
  base.layers.every((layer, index) => image.layers[index] === layer) &&
  base.history.every((entry, index) => image.history[index]?.created_by === entry.created_by);

function matches(
  ctx: EngineContext,
  container: Container,
  filters: Filters,
  wantedImages: Set<string> | undefined,
): boolean {
  if (filters.size === 0) return true;
  const { record } = container;
  const { state, config } = record;
  const isTask = flag(filters, "is-task");
  const networks = Object.entries(record.networks).flatMap(([key, use]) => [key, use.networkId]);
  const volumes = record.mounts.flatMap((mount) => [mount.name, mount.source, mount.target]).filter(Boolean);
  return (
    pattern(filters, "name", record.name, `/${record.name}`) &&
    (filters.get("id") ?? [record.id]).some((id) => id !== "" && record.id.startsWith(id)) &&
    labels(filters, config.Labels) &&
    labels(filters, record.hostConfig.Annotations, "annotation") &&
    exact(filters, "status", state.status) &&
    exact(filters, "health", container.health?.status ?? "none") &&
    (!filters.get("exited")?.length ||
      (state.status === "exited" && exact(filters, "exited", String(state.exitCode)))) &&
    (isTask === undefined || isTask === (record.task !== undefined)) &&
    (wantedImages === undefined || wantedImages.has(record.imageId)) &&
    exactOrPrefix(filters, "network", networks) &&
    exact(filters, "volume", ...volumes) &&
    portsMatch("expose", filters.get("expose"), exposed(ctx, container)) &&
    portsMatch("publish", filters.get("publish"), published(ctx, container))
  );
}

function exactOrPrefix(filters: Filters, name: string, candidates: readonly string[]): boolean {
  const requested = filters.get(name);
  return (
    !requested?.length ||
    requested.some((value) => candidates.some((c) => c === value || (c.length === 64 && c.startsWith(value))))
  );
}

function published(ctx: EngineContext, container: Container): string[] {
  // Only a running container has host ports.
  return container.up ? ctx.network.publishedPorts(container.id).map((p) => `${p.hostPort}/${p.protocol}`) : [];
}

function exposed(ctx: EngineContext, container: Container): string[] {
  if (!showsPorts(container)) return [];
  const ports = ctx.network.publishedPorts(container.id).map((p) => `${p.containerPort}/${p.protocol}`);
  return [...exposedPorts(container.record.config), ...ports];
}

function portNumber(filter: string, value: string, text: string): number {
  const refuse = (why: string) =>
    invalid(
      `error while looking up for ${filter} ${value}: strconv.ParseUint: parsing ${JSON.stringify(text)}: ${why}`,
    );
  if (!/^\d+$/.test(text)) throw refuse("invalid syntax");
  if (Number(text) > 65535) throw refuse("value out of range");
  return Number(text);
}

/** "80", "80/udp", "8000-8010/tcp". */
function portsMatch(filter: string, requested: readonly string[] | undefined, have: readonly string[]): boolean {
  if (!requested?.length) return true;
  return requested.some((value) => {
    const [range = "", protocol = "tcp"] = value.split("/");
    const [from = 0, to = from] = range.split("-").map((text) => portNumber(filter, value, text));
    return have.map(parsePort).some((p) => p.protocol === protocol && p.port >= from && p.port <= to);
  });
}

function summary(ctx: EngineContext, container: Container, lookups: Lookups, size: Json | undefined): Json {
  const { record } = container;
  return {
    Id: record.id,
    Names: [`/${record.name}`, ...(lookups.links.get(record.id) ?? [])],
    Image: imageName(lookups, record),
    ImageID: record.imageId,
    ...(lookups.manifests && { ImageManifestDescriptor: manifestDescriptor(lookups.images(record.imageId)) }),
    Command: [record.path, ...record.args.map((arg) => (/\s/.test(arg) ? `'${arg}'` : arg))].join(" "),
    Created: Math.floor(container.created / 1000),
    Ports: showsPorts(container) ? portList(exposedPorts(record.config), ctx.network.publishedPorts(record.id)) : [],
    ...size,
    Labels: record.config.Labels,
    State: record.state.status,
    Status: containerStatusText(container, ctx.clock.now()),
    Health: {
      Status: container.health?.status ?? "none",
      FailingStreak: container.health?.document().FailingStreak ?? 0,
    },
    HostConfig: {
      NetworkMode: record.hostConfig.NetworkMode,
      ...(Object.keys(record.hostConfig.Annotations).length > 0 && { Annotations: record.hostConfig.Annotations }),
    },
    NetworkSettings: {
      Networks: Object.fromEntries(
        Object.entries(record.networks).map(([key, use]) => [
          key,
          endpointDocument(lookups.networks, container, key, use, endpointOf(ctx, container, use)),
        ]),
      ),
    },
    Mounts: record.mounts.filter((mount) => mount.type !== "tmpfs").map(mountDocument),
  };
}

/**
 * The image name that the container was created from, or the id if that name now means another image or is ambiguous.
 */
function imageName({ images }: Lookups, { config, imageId, task }: ContainerRecord): string {
  try {
    const named = images(config.Image);
    // An image that a task fetched from another node has no tag here.
    return (named ? named.id === imageId : task && images(imageId)?.fetched) ? config.Image : imageId;
  } catch {
    return imageId;
  }
}

function manifestDescriptor(image: Image | undefined): Json | undefined {
  if (!image?.packed) return undefined;
  const { architecture, os, variant } = image;
  return { ...image.packed.manifest, platform: { architecture, os, ...(variant && { variant }) } };
}
