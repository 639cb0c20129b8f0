/** Writes images to one archive for `docker load`. Shared layers are stored once. */
import { createHash } from "node:crypto";
import { createWriteStream, renameSync } from "node:fs";
import { pipeline } from "node:stream/promises";
import { pack } from "tar-stream";

export interface FinishedLayer {
  readonly tar: Buffer;
  readonly digest: string;
}

export interface ImageRecipe {
  readonly tags: readonly string[];
  /** The base layer comes first. */
  readonly layers: readonly FinishedLayer[];
  readonly config: {
    Cmd: string[];
    Entrypoint?: string[];
    StopSignal?: string;
    User?: string;
    Env?: string[];
    ExposedPorts?: Record<string, object>;
    Volumes?: Record<string, object>;
    WorkingDir?: string;
  };
}

/** This machine's architecture, by its OCI name. */
const architecture = process.arch === "x64" ? "amd64" : process.arch;

/** Returns the image configuration, whose digest is the image ID. */
export function imageConfigJson(recipe: ImageRecipe): string {
  return JSON.stringify({
    architecture,
    config: { Env: ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"], ...recipe.config },
    created: "1970-01-01T00:00:00Z",
    history: recipe.layers.map(() => ({ created: "1970-01-01T00:00:00Z", created_by: "skein lab: Debian packages" })),
    os: "linux",
    rootfs: { type: "layers", diff_ids: recipe.layers.map((layer) => `sha256:${layer.digest}`) },
  });
}

/** Writes the archive atomically. */
export async function writeArchive(path: string, recipes: readonly ImageRecipe[]): Promise<void> {
  const tar = pack();
  const written = new Set<string>();
  const add = (name: string, content: string | Buffer) => {
    if (written.has(name)) return;
    written.add(name);
    tar.entry({ name, mode: 0o644, mtime: new Date(0) }, content);
  };
  const manifest = recipes.map((recipe) => {
    const config = imageConfigJson(recipe);
    const id = createHash("sha256").update(config).digest("hex");
    for (const layer of recipe.layers) add(`${layer.digest}.tar`, layer.tar);
    add(`${id}.json`, config);
    return { Config: `${id}.json`, RepoTags: recipe.tags, Layers: recipe.layers.map((layer) => `${layer.digest}.tar`) };
  });
  add("manifest.json", JSON.stringify(manifest));
  tar.finalize();
  // The temporary name includes the PID, because two processes may build the same archive concurrently.
  const part = `${path}.${process.pid}.part`;
  await pipeline(tar, createWriteStream(part));
  renameSync(part, path);
}
