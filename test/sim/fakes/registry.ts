/** Images, and the one registry that all simulated hosts use. */
import { notFound, SkeinError, unavailable } from "../../../src/base/errors.ts";
import { normalise, parseReference, repositoryOf } from "../../../src/base/image-reference.ts";
import { type Clock, sleep } from "../../../src/base/time/clock.ts";
import { sha256 } from "../../../src/runtime/images/content.ts";
import type { RegistryAuth } from "../../../src/runtime/types.ts";

export const REGISTRY = "registry.test";
export const credentials = { username: "deploy", password: "secret", serveraddress: REGISTRY };
const CONNECT_TIMEOUT_MS = 15_000;

export interface ImageContent {
  /** Counts the builds of a run, so a higher one is newer whatever the clocks say. */
  readonly build: number;
  readonly createdMs: number;
  /** The paths of its `VOLUME` instructions. */
  readonly volumes: readonly string[];
  readonly downloadMs?: number;
}

export interface SimImage extends ImageContent {
  readonly id: string;
  /** The manifest's digest. */
  readonly digest: string;
  readonly blobs: ReadonlyMap<string, Buffer>;
}

export function imageOf(content: ImageContent): SimImage {
  const config = Buffer.from(JSON.stringify(content));
  const id = sha256(config);
  const manifest = Buffer.from(
    JSON.stringify({ schemaVersion: 2, config: { digest: id, size: config.length }, layers: [] }),
  );
  const digest = sha256(manifest);
  return {
    ...content,
    id,
    digest,
    blobs: new Map([
      [id, config],
      [digest, manifest],
    ]),
  };
}

export const repositoryIn = (reference: string): string => repositoryOf(parseReference(reference));

export class SimRegistry {
  outage: "refusing" | "silent" | undefined;
  readonly #images = new Map<string, SimImage>();

  push(name: string, image: SimImage): void {
    this.#images.set(normalise(name), image).set(`${repositoryIn(name)}@${image.digest}`, image);
  }

  find(reference: string): SimImage | undefined {
    return this.#images.get(normalise(reference));
  }

  /** Repositories under `private/` need the credentials. */
  async resolve(clock: Clock, reference: string, { auth, signal }: { auth?: RegistryAuth; signal?: AbortSignal }) {
    const { outage } = this;
    await sleep(clock, outage === "silent" ? CONNECT_TIMEOUT_MS : 30, signal);
    if (outage) throw unavailable(`Get "https://${REGISTRY}/v2/": the registry is ${outage}`);
    if (reference.includes("/private/") && auth?.password !== credentials.password) {
      throw new SkeinError("unauthorized", "no basic auth credentials");
    }
    const image = this.find(reference);
    if (!image) throw notFound(`manifest for ${reference} not found`);
    return image;
  }
}
