/**
 * Chooses each service's image. As in Compose, it changes only after an edit of the file, a build or a pull. No tag moves
 * before the plan is accepted.
 */
import type { EngineAddress } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { isBuildTag, normalise, splitDomain, splitReference } from "../../base/image-reference.ts";
import { parsePlatform } from "../../base/platform.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { type ChosenImage, ProjectBuilds, shortImageId } from "./builds.ts";
import type { DockerClients } from "./clients.ts";
import type { LoadedProject } from "./compose.ts";
import {
  describeServiceImage,
  findManagerImage,
  findManagerTag,
  type ManagerImage,
  nameWithDigest,
  pullToManager,
  readManagerClock,
  tagManagerImage,
} from "./manager-images.ts";
import { type ImageFlags, isPullRequested, mayPull, prefersBuild, refreshAgeMs } from "./pull-policy.ts";
import type { ServiceDraft, StackDraft } from "./translate/draft.ts";
import { imageOfLastDeploy, nodeArchitecture } from "./translate/images.ts";
import type { DeployedService, ServiceImage } from "./translate/inputs.ts";

const namesImage = (reference: string, name: string): boolean => reference === name || reference.startsWith(`${name}@`);
const pullKey = ({ source, image }: ServiceDraft, name = image.reference) => `${normalise(name)} ${source.platform}`;

export class ProjectImages implements AsyncDisposable {
  readonly builds: ProjectBuilds;
  readonly #target: EngineAddress;
  readonly #clients: DockerClients;
  readonly #flags: ImageFlags;
  /** The translation without images, in which each service has the image's name from the file. */
  readonly #outline: StackDraft;
  /** Each pull's result, as a name with a digest. */
  readonly #pulls = new Map<string, Promise<string>>();
  readonly #chosen = new Map<ServiceDraft, ChosenImage>();

  constructor(target: EngineAddress, clients: DockerClients, flags: ImageFlags, outline: StackDraft) {
    this.builds = new ProjectBuilds(target, flags, outline);
    this.#target = target;
    this.#clients = clients;
    this.#flags = flags;
    this.#outline = outline;
  }

  /** Pulls and builds what is needed, and returns the images by the services' names. Failed pulls become findings. */
  async choose(loaded: LoadedProject): Promise<Map<string, ServiceImage>> {
    const { services, findings } = this.#outline;
    const built = services.filter((service) => prefersBuild(service.source, this.#flags) || this.#keepsBuild(service));
    const others = services.filter((service) => !this.builds.isNamedBy(built, service));
    // These pulls come first, because they apply to every service with that image.
    for (const service of others) if (await this.#isPullDue(service)) await this.#pull(service).catch(() => {});

    const failures = new Map<ServiceDraft, unknown>();
    for (const service of others) {
      const found = await this.#find(service).catch((error) => void failures.set(service, error));
      if (found) this.#chosen.set(service, found);
      if (service.source.build && this.#flags.build !== false && !found?.reference.includes("@")) built.push(service);
    }
    await this.builds.build(this.#clients, loaded, built);

    const images = new Map<string, ServiceImage>();
    for (const service of services) {
      const chosen = (await this.builds.imageFor(service)) ?? this.#chosen.get(service);
      if (chosen) {
        this.#chosen.set(service, chosen);
        images.set(service.name, await this.#describe(service, chosen));
      } else {
        const reason = messageOf(failures.get(service));
        findings.fail(`${service.place}.image`, `failed to get ${service.image.reference} on the manager: ${reason}`);
      }
    }
    return images;
  }

  /** Up to 0.5, a service with `build` was built whatever its policy. An upgrade of Skein must not replace that build. */
  #keepsBuild({ name, place, source, existing }: ServiceDraft): boolean {
    const { reference, record } = imageOfLastDeploy(existing);
    if (!source.build || record || !isBuildTag(reference) || refreshAgeMs(source) === undefined) return false;
    if (this.#flags.build === false || isPullRequested(this.#flags, name)) return false;
    const text = `applies once the deployed build has changed; to run the registry's image now, add --pull ${name}`;
    this.#outline.findings.note(`${place}.pull_policy`, text);
    return true;
  }

  async #isPullDue({ name, place, source }: ServiceDraft): Promise<boolean> {
    const isRequested = isPullRequested(this.#flags, name);
    if (isRequested && source.image && !mayPull(source))
      this.#outline.findings.note(`${place}.image`, `not pulled, because pull_policy is ${source.pull_policy}`);
    if (!mayPull(source) || source.image.includes("@")) return false;
    const ageMs = isRequested ? 0 : refreshAgeMs(source);
    if (!ageMs) return ageMs === 0;
    return ((await findManagerTag(this.#target, source.image))?.ageMs ?? ageMs) >= ageMs;
  }

  #pull(service: ServiceDraft, name = service.image.reference): Promise<string> {
    const key = pullKey(service, name);
    const pull = this.#pulls.get(key) ?? pullToManager(this.#target, this.#clients, name, service.source.platform);
    this.#pulls.set(key, pull);
    return pull;
  }

  /** Pulls the tag, or returns the result of an earlier pull. Another service may have spelled the name differently. */
  async #pulled(service: ServiceDraft): Promise<ChosenImage> {
    const name = service.image.reference;
    const pulled = name.replace(/@.*|$/, `@${splitReference(await this.#pull(service)).digest}`);
    const image = await findManagerImage(this.#target, pulled);
    // A tag's digest also changes with its images for other architectures, which may concern no node.
    const { reference: own, record } = imageOfLastDeploy(service.existing);
    const isUniform = new Set(this.#outline.swarm.nodes.map(nodeArchitecture)).size === 1;
    const isSame = isUniform && own.startsWith(`${name}@`) && record?.id === shortImageId(image?.Id ?? "");
    return { reference: isSame ? own : pulled, image, isPulled: true };
  }

  /** Reads the image with this digest. If the manager cannot get it, the nodes may still have it. */
  async #withDigest(service: ServiceDraft, reference: string): Promise<ChosenImage> {
    const find = () => findManagerImage(this.#target, reference);
    const pull = () => this.#pull(service, reference).then(find, () => undefined);
    return { reference, image: (await find()) ?? (mayPull(service.source) ? await pull() : undefined) };
  }

  /** Returns the image that the service's name stands for without a build. */
  async #find(service: ServiceDraft): Promise<ChosenImage> {
    const { source, existing, place } = service;
    const name = service.image.reference;
    const own = imageOfLastDeploy(existing).reference;
    // A service from `stack deploy` takes no pull that was meant for another service.
    if (!service.getsDefaults && !source.build && !(await this.#isPullDue(service)))
      return { reference: namesImage(own, name) ? own : name };
    if (this.#pulls.has(pullKey(service))) {
      try {
        return await this.#pulled(service);
      } catch (error) {
        // As in Compose, a service that can be built survives a failed pull.
        if (!source.build) throw error;
        this.#outline.findings.note(`${place}.image`, `warning: the pull of ${name} failed`);
      }
    }

    const found = await findManagerImage(this.#target, name);
    const fits = !source.platform || found?.Architecture === parsePlatform(source.platform).architecture;
    const local = fits ? found : undefined;
    const inStack = this.#deployedWith(name).filter(
      ({ Spec }) => Spec.Labels[STACK_LABEL] === this.#outline.project.name,
    );
    const deployed = inStack.find(({ Spec }) => Spec === existing) ?? inStack[0];
    const chosen = deployed
      ? await this.#deployedOrNewer(service, deployed, local)
      : await this.#latest(service, local);
    if (chosen) return chosen;
    if (mayPull(source)) return await this.#pulled(service);
    const reason = source.image ? `pull_policy is ${source.pull_policy}` : "--no-build is given";
    throw new Error(`the manager lacks it, and ${reason}; load or build it there`);
  }

  /** The swarm's services that were deployed with this name, the latest first. */
  #deployedWith(name: string): DeployedService[] {
    const since = ({ Spec, UpdatedAt }: DeployedService) =>
      imageOfLastDeploy(Spec).record?.atMs ?? Date.parse(UpdatedAt);
    return this.#outline.swarm.services
      .filter(({ Spec }) => namesImage(imageOfLastDeploy(Spec).reference, name))
      .sort((first, second) => since(second) - since(first));
  }

  /** Keeps the deployed image, unless this manager's tag was set after the service got it. */
  async #deployedOrNewer(service: ServiceDraft, deployed: DeployedService, local: ManagerImage | undefined) {
    const name = service.image.reference;
    const { reference, record } = imageOfLastDeploy(deployed.Spec);
    const kept = reference.includes("@") ? await this.#withDigest(service, reference) : { reference };
    if (!local) return kept;
    if (shortImageId(local.Id) === (record?.id ?? shortImageId(kept.image?.Id ?? "")))
      return { reference, image: local };
    const tagged = { reference: nameWithDigest(name, local), image: local };
    // Without a record, the managers decide which image an unpublished tag names.
    if (!record && tagged.reference === reference) return tagged;

    const ageMs = (await findManagerTag(this.#target, name))?.ageMs ?? Number.POSITIVE_INFINITY;
    if ((await readManagerClock(this.#target)) - ageMs > (record?.atMs ?? Date.parse(deployed.UpdatedAt)))
      return tagged;
    const text = `keeps its image, because this manager's ${name} was set before that was deployed; --pull upgrades it`;
    this.#outline.findings.note(`${service.place}.image`, text);
    return kept;
  }

  /** Finds the image for a name that the stack does not run: that of the manager that set the tag last. */
  async #latest(service: ServiceDraft, local: ManagerImage | undefined): Promise<ChosenImage | undefined> {
    const name = service.image.reference;
    if (name.includes("@")) return local && { reference: name, image: local };
    const own = imageOfLastDeploy(service.existing).reference;
    const isBuildable = this.builds.isNamedBy(this.#outline.services, service);
    const newer = await this.#newerTag(name, local);
    const newerId = shortImageId(newer?.variants[0]?.id ?? "");
    const id = newer ? newerId : local && shortImageId(local.Id);
    // A build stays, also if it was pushed since, or if no manager has its name any more.
    if (isBuildable && isBuildTag(own) && (id ? own.endsWith(id) : !service.source.image))
      return { reference: own, image: await findManagerImage(this.#target, own) };
    if (newer?.digests[0]) return await this.#withDigest(service, `${name}@${newer.digests[0]}`);
    if (newer && isBuildable) throw new Error(`its latest build is on ${newer.node}; deploy through that manager`);
    if (newer) return { reference: name };
    if (local) {
      const reference = nameWithDigest(name, local);
      return reference === name && isBuildable ? this.builds.release(name, local) : { reference, image: local };
    }
    // Up to 0.5, a deploy set no tag, so only the services of other stacks may remember the pull.
    const other = imageOfLastDeploy(this.#deployedWith(name)[0]?.Spec).reference;
    return other.includes("@") ? await this.#withDigest(service, other) : undefined;
  }

  /** Returns the tag of another manager that has set it later than this one, to another image. */
  async #newerTag(name: string, local: ManagerImage | undefined) {
    const { nodes, nodeId } = this.#outline.swarm;
    const managers = nodes.filter(({ id, traits }) => traits?.role === "manager" && id !== nodeId);
    if (managers.length === 0) return undefined;
    const ownAgeMs = (local && (await findManagerTag(this.#target, name))?.ageMs) ?? Number.POSITIVE_INFINITY;
    const tags = await Promise.all(
      managers.map(async ({ id, name: node }) => {
        // The survey has reported the nodes that do not respond.
        const tag = await findManagerTag({ kind: "node", via: this.#target, node: id }, name).catch(() => undefined);
        return tag && tag.ageMs < ownAgeMs ? [{ ...tag, node }] : [];
      }),
    );
    const [latest] = tags.flat().sort((first, second) => first.ageMs - second.ageMs);
    return latest?.variants.some(({ id }) => id === local?.Id) ? undefined : latest;
  }

  async #describe(service: ServiceDraft, { reference, image }: ChosenImage): Promise<ServiceImage> {
    const described = describeServiceImage(
      reference,
      isBuildTag(reference) && reference !== service.source.image,
      image,
    );
    const { reference: own, record } = imageOfLastDeploy(service.existing);
    const isPublished = reference.includes("@");
    const isUnpublished = !isPublished && !described.isBuilt;
    const id = shortImageId(image?.Id ?? "");
    if (!image || (reference === own && (!isUnpublished || !record || record.id === id))) return described;
    // The managers may combine an unpublished tag from the images of several architectures.
    const tag = isUnpublished
      ? undefined
      : await findManagerTag(this.#target, described.isBuilt ? this.builds.sourceOf(reference) : reference);
    const needsCredentials =
      isPublished && !this.#flags.withRegistryAuth && this.#clients.hasLogin(splitDomain(reference).domain);
    const atMs = await readManagerClock(this.#target);
    return { ...described, change: { id, atMs, platforms: tag?.platforms ?? [], needsCredentials } };
  }

  /** Sets the tags that Compose's builds and pulls would have set. Later deploys find the images by them. */
  async setTags(): Promise<void> {
    await this.builds.setTags();
    const tags = new Map<string, string>();
    for (const [service, { reference, image, isPulled }] of this.#chosen) {
      const name = service.image.reference;
      if (!image || !reference.startsWith(`${name}@`) || tags.has(name)) continue;
      if (isPulled || (await this.#shouldRemember(service, reference, image))) tags.set(name, image.Id);
    }
    for (const [name, id] of tags) await tagManagerImage(this.#target, id, name);
  }

  /** Whether to set a missing tag, or renew that of a new release. It must not change any other service's image. */
  async #shouldRemember(service: ServiceDraft, reference: string, image: ManagerImage): Promise<boolean> {
    const name = service.image.reference;
    const planned = new Map([...this.#chosen].map(([{ existing }, chosen]) => [existing, chosen.reference]));
    const references = this.#deployedWith(name).map(
      ({ Spec }) => planned.get(Spec) ?? imageOfLastDeploy(Spec).reference,
    );
    if (references.some((other) => namesImage(other, name) && other !== reference)) return false;
    const local = await findManagerImage(this.#target, name);
    return !local || (local.Id === image.Id && reference !== imageOfLastDeploy(service.existing).reference);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.builds[Symbol.asyncDispose]();
  }
}
