/**
 * Builds a project's images on the manager. A build gets a temporary tag, so that nothing changes before the plan is
 * accepted. Services then run it under a tag made from its ID, so that a spec changes exactly when its image does.
 */
import { randomUUID } from "node:crypto";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { notFound } from "../../base/errors.ts";
import { list, str, struct } from "../../base/go-json.ts";
import { normalise, splitReference } from "../../base/image-reference.ts";
import { writeStderr } from "../output.ts";
import type { DockerClients } from "./clients.ts";
import type { LoadedProject } from "./compose.ts";
import { describeServiceImage, findManagerImage, type ManagerImage, tagManagerImage } from "./images.ts";
import { filterQuery, readDecoded } from "./survey.ts";
import type { ServiceDraft } from "./translate/draft.ts";
import { deployedService, deployedSpec, type ServiceImage } from "./translate/inputs.ts";

const TEMPORARY_REPOSITORY = "skein-deploy-build";
/** A temporary tag that is older than this is left over from an interrupted deploy. */
const ABANDONED_MS = 24 * 3_600_000;
const releaseTag = /:skein-[0-9a-f]{12}(?=@|$)/;

interface FinishedBuild {
  readonly service: string;
  /** The tags that `docker compose build` would set. */
  readonly names: readonly string[];
  readonly image: ManagerImage;
}

export class ProjectBuilds implements AsyncDisposable {
  readonly #target: EngineAddress;
  readonly #temporaryTags: string[] = [];
  readonly #builds: FinishedBuild[] = [];
  /** The IDs of the images, by the tags that services refer to. */
  readonly #releaseTags = new Map<string, string>();

  constructor(target: EngineAddress) {
    this.#target = target;
  }

  async build(clients: DockerClients, loaded: LoadedProject, services: readonly ServiceDraft[]): Promise<void> {
    const wanted = services
      .filter(({ source }) => source.build)
      .map((service) => ({ service, tag: `${TEMPORARY_REPOSITORY}:${Date.now()}-${randomUUID().slice(0, 8)}` }));
    if (wanted.length === 0) return;
    await clients.require("Docker Buildx");
    writeStderr(`Building ${wanted.map(({ service }) => service.name).join(", ")}\n`);
    this.#temporaryTags.push(...wanted.map(({ tag }) => tag));
    const overrides = wanted.map(
      ({ service, tag }) => `  ${JSON.stringify(service.name)}: { image: "${tag}", build: { tags: !override [] } }\n`,
    );
    await loaded.compose(["--progress=plain", "build"], {
      override: `services:\n${overrides.join("")}`,
      env: clients.environmentFor(this.#target),
      showsProgress: true,
    });
    for (const { service, tag } of wanted) {
      const image = await findManagerImage(this.#target, tag);
      if (!image) throw notFound(`the build of ${service.name} has left no image on the manager`);
      const names = [service.image.reference, ...(service.source.build?.tags ?? [])];
      this.#builds.push({ service: service.name, names, image });
    }
  }

  /** Returns the service's own build, or that of another service whose image it names. */
  async imageFor({
    name,
    image: { reference },
    existing,
    getsDefaults,
  }: ServiceDraft): Promise<ServiceImage | undefined> {
    const isSame = (candidate: string) => normalise(candidate) === normalise(reference);
    const build =
      this.#builds.find(({ service }) => service === name) ?? this.#builds.find(({ names }) => names.some(isSame));
    if (!build) return undefined;
    const { image } = build;
    // A new tag for the same image would restart a service that `stack deploy` has created.
    const keepsName = !getsDefaults && existing && isSame(existing.TaskTemplate.ContainerSpec.Image);
    if (keepsName && (await findManagerImage(this.#target, reference))?.Id === image.Id)
      return describeServiceImage(reference, false, image);
    const tag = `${splitReference(reference).repository}:skein-${image.Id.replace("sha256:", "").slice(0, 12)}`;
    this.#releaseTags.set(tag, image.Id);
    return describeServiceImage(tag, true, image);
  }

  async setTags(): Promise<void> {
    const composeTags = this.#builds.flatMap(({ names, image }) => names.map((name) => [name, image.Id] as const));
    for (const [name, id] of [...this.#releaseTags, ...composeTags]) await tagManagerImage(this.#target, id, name);
  }

  /** Removes the tags of the project's earlier builds, unless a service, a rollback or a task refers to them. */
  async removeUnusedTags(project: string): Promise<void> {
    if (this.#builds.length === 0) return;
    const filters = filterQuery({ label: [`com.docker.compose.project=${project}`] });
    const images = await readDecoded(this.#target, `/images/json?${filters}`, list(struct({ RepoTags: list(str) })));
    const services = await readDecoded(this.#target, "/services", list(deployedService));
    const task = struct({ Spec: (TaskTemplate, path) => deployedSpec({ TaskTemplate }, path) });
    const tasks = await readDecoded(this.#target, "/tasks", list(task));
    const specs = [
      ...services.flatMap(({ Spec, PreviousSpec }) => [Spec, PreviousSpec]),
      ...tasks.map(({ Spec }) => Spec),
    ];
    const used = new Set(specs.map(({ TaskTemplate }) => releaseTag.exec(TaskTemplate.ContainerSpec.Image)?.[0]));
    for (const name of images.flatMap(({ RepoTags }) => RepoTags)) {
      const [repository, startedAt = ""] = name.split(":");
      const isAbandoned =
        repository === TEMPORARY_REPOSITORY && Date.now() - Number.parseInt(startedAt, 10) > ABANDONED_MS;
      const tag = releaseTag.exec(name)?.[0];
      if (isAbandoned || (tag && !used.has(tag))) await this.#removeTag(name);
    }
  }

  /** Removes a tag and ignores errors: a failed build has set no tag, and an image may still have a container. */
  async #removeTag(name: string): Promise<void> {
    await call(this.#target, { method: "DELETE", path: `/images/${encodeURIComponent(name)}?noprune=1` }).catch(
      () => {},
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const tag of this.#temporaryTags.splice(0)) await this.#removeTag(tag);
  }
}
