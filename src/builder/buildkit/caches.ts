/** Parses `--cache-from` and `--cache-to` entries into external cache sources and targets. */
import { invalid, notImplemented } from "../../base/errors.ts";
import { dict, list, str, struct } from "../../base/go-json.ts";
import type { ImageStore } from "../../runtime/types.ts";
import { registryOf } from "../base-image.ts";
import type { BuildClient, CacheSource, CacheTarget } from "../types.ts";
import type { FrontendAttributes } from "./attributes.ts";
import { contentOf } from "./content.ts";
import type { BuildSession } from "./sessions.ts";

export interface CacheEntry {
  readonly type: string;
  readonly attrs: Readonly<Record<string, string>>;
}

const importShape = list(struct({ Type: str, Attrs: dict(str) }));

export function cacheSourcesOf(
  attributes: FrontendAttributes,
  session: BuildSession | undefined,
  signal: AbortSignal,
): CacheSource[] {
  const named = (attributes["cache-from"] ?? "").split(",").filter(Boolean);
  const imports = importShape(JSON.parse(attributes["cache-imports"] || "[]"), "cache-imports");
  return [
    ...named.map((reference) => ({ kind: "image", reference }) as const),
    ...imports.flatMap(({ Type: type, Attrs: attrs }): CacheSource[] => {
      if (type === "registry") return attrs.ref ? [{ kind: "image", reference: attrs.ref }] : [];
      if (type !== "local") throw notImplemented(`the cache importer ${type}`);
      const { src: name = "", digest = "" } = attrs;
      if (digest === "" || !session) throw invalid("local cache importer requires an explicit digest");
      return [{ kind: "elsewhere", name, digest, source: contentOf(session, `local:${name}`, signal) }];
    }),
  ];
}

/** The accepted cache export options: they are implemented, describe what Skein does anyway, or have no effect here. */
const known = new Set(["ref", "dest", "mode", "ignore-error", "tag", "reset", "image-manifest", "oci-mediatypes"]);

export function cacheTargetsOf(
  exports: readonly CacheEntry[],
  options: {
    readonly images: Pick<ImageStore, "sink">;
    readonly client: BuildClient;
    readonly session: BuildSession | undefined;
    readonly signal: AbortSignal;
  },
): CacheTarget[] {
  const { images, client, session, signal } = options;
  return exports.flatMap(({ type, attrs }): CacheTarget[] => {
    // Every image already contains inline cache metadata.
    if (type === "inline") return [];
    if (type !== "registry" && type !== "local") throw notImplemented(`the cache exporter ${type}`);
    const { mode = "min", ref = "", dest = "" } = attrs;
    if (mode !== "min" && mode !== "max") throw invalid(`invalid cache mode ${JSON.stringify(mode)}`);
    for (const [name, value] of Object.entries(attrs)) {
      if (name === "compression" && value === "uncompressed") continue;
      if (!known.has(name)) throw notImplemented(`${name}=${value} for the cache exporter ${type}`);
    }
    const common = { allStages: mode === "max", ignoreErrors: /^(?:1|t|true)$/i.test(attrs["ignore-error"] ?? "") };
    if (type === "local") {
      if (!session) throw invalid("local cache exporter requires a session");
      const open = async () => contentOf(session, `local:${dest}`, signal);
      return [{ ...common, name: "client directory", open }];
    }
    if (ref === "") throw invalid("registry cache exporter requires ref");
    const open = async () => {
      const auth = await client.registryAuth?.(registryOf(ref));
      return await images.sink(ref, { signal, ...(auth && { auth }) });
    };
    return [{ ...common, name: `registry ${ref}`, open }];
  });
}
