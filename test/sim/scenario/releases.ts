/** Builds and publishes the services' images, and says which of them a deployment asks for. */
import type { SimCluster } from "../cluster/cluster.ts";
import type { SimHost } from "../cluster/host.ts";
import { NESTED_PATH } from "../fakes/machine.ts";
import { imageOf, repositoryIn, type SimImage } from "../fakes/registry.ts";
import { type Definition, fullName, imageName, JOB_IMAGE, type ServiceName } from "./workload.ts";

export class Releases {
  readonly #cluster: SimCluster;
  readonly #released = new Map<ServiceName, SimImage[]>();
  /** What the managers had under a service's tag when it was created, if the registry was out then. */
  readonly #firstImages = new Map<ServiceName, string[]>();
  #builds = 0;

  constructor(cluster: SimCluster) {
    this.#cluster = cluster;
    cluster.registry.push(JOB_IMAGE, imageOf({ build: 0, createdMs: 0, volumes: [] }));
  }

  #build({ mount, nested, download }: Definition, createdMs: number): SimImage {
    const others = nested ? [NESTED_PATH] : [];
    return imageOf({
      build: ++this.#builds,
      createdMs,
      volumes: mount === "image's volume" ? ["/data"] : others,
      ...(download && { downloadMs: download * 1000 }),
    });
  }

  release(name: ServiceName, definition: Definition, manager: SimHost): void {
    const [tag, now] = [imageName(name, { ...definition, mistyped: false }), manager.spawn().now()];
    const image = this.#build(definition, now);
    const owner = definition.formerly ?? name;
    this.#released.set(owner, [...(this.#released.get(owner) ?? []), image]);
    const isLocal = definition.image === "built on a manager";
    if (!isLocal) this.#cluster.registry.push(tag, image);
    if (!definition.image?.endsWith("a manager")) return;
    manager.machine.images.put(image, isLocal ? [tag] : [tag, `${repositoryIn(tag)}@${image.digest}`], now);
  }

  /** An experiment under the name of an image whose releases are built elsewhere. */
  buildWithoutPushing(name: ServiceName, definition: Definition, manager: SimHost): void {
    if (definition.image?.endsWith("a manager")) return;
    const now = manager.spawn().now();
    manager.machine.images.put(
      this.#build(definition, now),
      [imageName(name, { ...definition, mistyped: false })],
      now,
    );
  }

  /** Returns the test for the images that may run after `reference` is deployed on `manager` now. */
  expectation(
    name: ServiceName,
    definition: Definition,
    reference: string,
    manager: SimHost,
    isRegistryOut: boolean,
  ): (image: SimImage) => boolean {
    const { managers, faultyUntil, now, view } = this.#cluster;
    if (!view.byName("service", fullName(name))) {
      const built = managers.flatMap(({ machine }) => machine.images.find(reference)?.id ?? []);
      this.#firstImages.set(name, isRegistryOut ? built : []);
    }
    if (reference.includes("@")) return ({ digest }) => reference.endsWith(digest);
    if (definition.label?.startsWith("skein.image.source")) return () => true;
    const firstImages = this.#firstImages.get(name) ?? [];
    const isReleased = ({ id }: SimImage) =>
      this.#released.get(definition.formerly ?? name)?.some((one) => one.id === id) === true;
    const asked = definition.image === "built on a manager" && now > faultyUntil + 20_000 ? managers : [manager];
    const held = asked.flatMap(({ machine }) => machine.images.find(reference) ?? []).filter(isReleased);
    // A node that reaches the registry may find a later release under the tag.
    return (image) =>
      isReleased(image) ? held.every(({ build }) => image.build >= build) : firstImages.includes(image.id);
  }
}
