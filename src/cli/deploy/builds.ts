/**
 * Builds a project's images on the manager. A build gets a temporary tag, so that nothing changes before the plan is
 * accepted. Services then run it under a tag made from its ID, so that a spec changes exactly when its image does.
 */
import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { notFound } from "../../base/errors.ts";
import { list, str, struct } from "../../base/go-json.ts";
import { isBuildTag, normalise, releaseTag, splitReference } from "../../base/image-reference.ts";
import { parsePlatform } from "../../base/platform.ts";
import { listReleases } from "../../base/stacks/running.ts";
import { withValue } from "../../base/collections/object.ts";
import { writeStderr } from "../output.ts";
import type { DockerClients } from "./clients.ts";
import type { LoadedProject } from "./compose.ts";
import { findManagerImage, type ManagerImage, tagManagerImage } from "./manager-images.ts";
import { type ImageFlags, isPullRequested } from "./pull-policy.ts";
import { filterQuery, readDecoded } from "./survey.ts";
import type { ServiceDraft, StackDraft } from "./translate/draft.ts";
import { imageOfLastDeploy, nodeArchitecture } from "./translate/images.ts";
import { deployedService, deployedSpec } from "./translate/inputs.ts";

const TEMPORARY_REPOSITORY = "skein-deploy-build";
/** A temporary tag that is older than this is left over from an interrupted deploy. */
const ABANDONED_MS = 24 * 3_600_000;
/** With this build argument, the builder takes the base images that it last resolved for the project. */
const KEEP_BASES = "SKEIN_KEEP_BASES";

export const shortImageId = (id: string): string => id.replace("sha256:", "").slice(0, 12);

export interface ChosenImage {
  readonly reference: string;
  /** Absent if the manager lacks the image. */
  readonly image?: ManagerImage | undefined;
  readonly isPulled?: boolean;
}

interface FinishedBuild {
  readonly service: ServiceDraft;
  /** A name of the image on the manager. */
  readonly tag: string;
  readonly image: ManagerImage;
}

/** The tags that `docker compose build` would set. */
const buildNames = ({ source, image }: ServiceDraft): string[] =>
  source.build ? [image.reference, ...source.build.tags] : [];
const isSameName = (first: string, second: string): boolean => normalise(first) === normalise(second);

/** What decides how an image runs. Compose labels its builds with its own version, which must not restart them. */
const contentOf = (image: ManagerImage | undefined) =>
  image && [
    image.Architecture,
    image.RootFS,
    withValue(image.Config, ["Labels", "com.docker.compose.version"], undefined),
  ];

export class ProjectBuilds implements AsyncDisposable {
  readonly #target: EngineAddress;
  readonly #flags: ImageFlags;
  readonly #outline: StackDraft;
  readonly #temporaryTags: string[] = [];
  readonly #builds: FinishedBuild[] = [];
  /** For each tag that services will refer to, a name that its image has now. */
  readonly #releaseTags = new Map<string, string>();

  constructor(target: EngineAddress, flags: ImageFlags, outline: StackDraft) {
    this.#target = target;
    this.#flags = flags;
    this.#outline = outline;
  }

  async build(clients: DockerClients, loaded: LoadedProject, services: readonly ServiceDraft[]): Promise<void> {
    if (services.length === 0) return;
    const leaks = await this.#findLeaks(loaded, services);
    const { findings } = this.#outline;
    // Only its build shows whether a deployed service is unchanged.
    for (const [{ existing, place }, leak] of leaks) if (!existing) findings.fail(`${place}.build`, leak);
    findings.throwProblems();
    await clients.require("Docker Buildx");
    const names = services.map(({ name }) => name);
    writeStderr(`Building ${names.join(", ")}\n`);
    // The other services get temporary tags too, because Compose builds those that serve as a build's context.
    const buildable = this.#outline.services.filter(({ source }) => source.build);
    const tags = new Map(
      buildable.map((service) => [service, `${TEMPORARY_REPOSITORY}:${Date.now()}-${randomUUID().slice(0, 8)}`]),
    );
    this.#temporaryTags.push(...tags.values());
    const project = loaded.project.name;
    // The builder would remember the newer bases of a preview.
    const previewsPull = this.#flags.dryRun && this.#flags.pull;
    const cacheSettings = await this.#cacheSettings(loaded, buildable);
    const overrides = [...tags].map(([service, tag]) => {
      const pulls = isPullRequested(this.#flags, service.name);
      const settings = [
        "tags: !override []",
        `platforms: !override ${JSON.stringify(this.#platforms(service))}`,
        pulls && "pull: true",
        cacheSettings.get(service),
        previewsPull && !pulls && `args: { ${KEEP_BASES}: "${project}" }`,
      ];
      return `  ${JSON.stringify(service.name)}: { image: "${tag}", build: { ${settings.filter(Boolean).join(", ")} } }\n`;
    });
    const options = [
      ...(previewsPull ? [] : [`--build-arg=${KEEP_BASES}=${project}`]),
      ...(this.#flags.pull === true ? ["--pull"] : []),
    ];
    await loaded.compose(["--progress=plain", "build", ...options, "--", ...names], {
      override: `services:\n${overrides.join("")}`,
      env: clients.environmentFor(this.#target),
      showsProgress: true,
    });
    for (const service of services) {
      const tag = tags.get(service) ?? "";
      const image = await findManagerImage(this.#target, tag);
      if (!image) throw notFound(`the build of ${service.name} has left no image on the manager`);
      const build = { service, tag, image };
      const deployed = await this.#deployedEquivalent(build);
      this.#builds.push(deployed ?? build);
      for (const [{ place }, leak] of leaks.filter(([leaking]) => leaking === service))
        if (deployed) findings.note(`${place}.build`, `warning: ${leak}`);
        else findings.fail(`${place}.build`, leak);
    }
  }

  /** Compose's files lack `no_cache_filter` (see `newer-keys.ts`). A version that cannot read it skips the whole cache. */
  async #cacheSettings(loaded: LoadedProject, services: readonly ServiceDraft[]): Promise<Map<ServiceDraft, string>> {
    const settings = new Map<ServiceDraft, string>();
    for (const service of services) {
      const stages = service.source.build?.no_cache_filter ?? [];
      if (stages.length === 0) continue;
      const filter = `no_cache_filter: ${JSON.stringify(stages)}`;
      const override = `services: { ${JSON.stringify(service.name)}: { build: { ${filter} } } }`;
      const setting = await loaded.compose(["config", "--quiet"], { override }).then(
        () => filter,
        () => "no_cache: true",
      );
      if (setting !== filter)
        this.#outline.findings.note(`${service.place}.build.no_cache_filter`, "applies to all stages before Compose 5");
      settings.set(service, setting);
    }
    return settings;
  }

  /** Describes each file with the swarm's secrets that one of these builds copies into its image. */
  async #findLeaks({ variableSources }: LoadedProject, services: readonly ServiceDraft[]) {
    const leaks: [ServiceDraft, string][] = [];
    if (Object.keys(this.#outline.objects.secrets).length === 0) return leaks;
    const { copiedSecrets, secretSourceFiles } = await import("./copied-secrets.ts");
    const files = secretSourceFiles(this.#outline, variableSources);
    for (const service of services) {
      // The build reports a missing or invalid Dockerfile itself.
      const copies = service.source.build && (await copiedSecrets(service.source.build, files).catch(() => []));
      for (const { source, ignoreFile } of copies ?? [])
        leaks.push([
          service,
          `it copies ${source}, which holds the swarm's secrets, into the image; list ${source} in ${ignoreFile}`,
        ]);
    }
    return leaks;
  }

  /** The entries of `build.platforms` that a node may run. Without any, the builder chooses its own platform. */
  #platforms({ source }: ServiceDraft): readonly string[] {
    const listed = source.build?.platforms ?? [];
    if (listed.includes(source.platform)) return [source.platform];
    if (listed.length <= 1 || source.platform) return listed;
    const present = this.#outline.swarm.nodes.map(nodeArchitecture);
    return listed.filter((platform) => present.includes(parsePlatform(platform).architecture));
  }

  /** Returns the deployed image in place of a build with the same content for all of its platforms. */
  async #deployedEquivalent({ service, tag, image }: FinishedBuild): Promise<FinishedBuild | undefined> {
    const deployed = imageOfLastDeploy(service.existing).reference;
    if (!isBuildTag(deployed) && deployed !== service.image.reference) return undefined;
    const running = await findManagerImage(this.#target, deployed);
    if (!running || !isDeepStrictEqual(contentOf(running), contentOf(image))) return undefined;
    const platforms = this.#platforms(service);
    for (const platform of platforms.length > 1 ? platforms : []) {
      const [before, after] = await Promise.all(
        [deployed, tag].map((name) => findManagerImage(this.#target, name, platform)),
      );
      if (!isDeepStrictEqual(contentOf(before), contentOf(after))) return undefined;
    }
    return { service, tag: deployed, image: running };
  }

  /** Whether building `services` gives `service` its image. */
  isNamedBy(services: readonly ServiceDraft[], { image }: ServiceDraft): boolean {
    return services.flatMap(buildNames).some((name) => isSameName(name, image.reference));
  }

  /** Returns the service's own build, or that of another service whose image it names. */
  async imageFor(service: ServiceDraft): Promise<ChosenImage | undefined> {
    const { existing, getsDefaults } = service;
    const { reference } = service.image;
    const build =
      this.#builds.find((candidate) => candidate.service === service) ??
      this.#builds.find((candidate) => this.isNamedBy([candidate.service], service));
    if (!build) return undefined;
    const { image } = build;
    // A new tag for the same image would restart a service that `stack deploy` has created.
    const keepsName = !getsDefaults && existing && isSameName(existing.TaskTemplate.ContainerSpec.Image, reference);
    if (keepsName && (await findManagerImage(this.#target, reference))?.Id === image.Id) return { reference, image };
    return this.release(reference, image, build.tag);
  }

  /** Returns the tag under which a service runs a build of the image `name`, which the manager knows as `source`. */
  release(name: string, image: ManagerImage, source = name): ChosenImage {
    const reference = `${splitReference(name).repository}:skein-${shortImageId(image.Id)}`;
    this.#releaseTags.set(reference, source);
    return { reference, image };
  }

  /** Returns a name that the manager has for `reference` before the tags are set. */
  sourceOf(reference: string): string {
    return this.#releaseTags.get(reference) ?? reference;
  }

  async setTags(): Promise<void> {
    const composeTags = this.#builds.flatMap(({ service, tag }) =>
      buildNames(service).map((name) => [name, tag] as const),
    );
    for (const [name, source] of [...this.#releaseTags, ...composeTags])
      if (name !== source) await tagManagerImage(this.#target, source, name);
  }

  /** Removes the tags of the project's earlier builds, unless a service, a release or a task refers to them. */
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
    const released = (await listReleases(this.#target, project)).releases.flatMap((release) => release.images);
    const references = [...specs.map(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Image), ...released];
    const used = new Set(references.map((reference) => releaseTag.exec(reference)?.[0]));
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
