/** Finds the files with the swarm's secrets that a build would leave in its image, by following the Dockerfile's copies. */
import { existsSync, readFileSync, realpathSync } from "node:fs";
import { join, posix, relative, resolve } from "node:path";
import { parsePlatform } from "../../base/platform.ts";
import { decodeText } from "../../base/text-encoding.ts";
import { parseDockerfile } from "../../builder/dockerfile/parse.ts";
import { ignoreLines, Patterns } from "../../builder/files/patterns.ts";
import { planBuild } from "../../builder/plan/plan.ts";
import type { CopyWork, FoundImage, StagePlan } from "../../builder/plan/types.ts";
import type { Context } from "../../builder/types.ts";
import { rawOf } from "../../runtime/paths/byte-paths.ts";
import { isPathWithin } from "./translate/contents.ts";
import type { StackDraft } from "./translate/draft.ts";
import type { ComposeService } from "./translate/project.ts";
import { fileOfVariable, type VariableSources } from "./variables.ts";

export interface SecretCopy {
  /** The file's path in its context. */
  readonly source: string;
  /** The `.dockerignore` that applies to it. */
  readonly ignoreFile: string;
  /** Its absolute path in the context or the stage. */
  readonly path: string;
}

/** The client's files from which the stack's secrets get their contents. */
export const secretSourceFiles = ({ project, objects }: StackDraft, sources: VariableSources): string[] =>
  Object.entries(project.secrets).flatMap(([key, { file, environment }]) =>
    objects.secrets[key] ? file || (environment && fileOfVariable(sources, environment)) || [] : [],
  );

const readText = (path: string): string => decodeText(readFileSync(path));

/** What `RUN` copies, and what the base images set, is not followed. */
export async function copiedSecrets(
  build: NonNullable<ComposeService["build"]>,
  files: readonly string[],
): Promise<SecretCopy[]> {
  const dockerfile = resolve(build.context, build.dockerfile || "Dockerfile");
  const contexts = new Map(
    Object.entries({ ...build.additional_contexts, "": build.context }).flatMap(([name, directory]) => {
      if (!existsSync(directory)) return [];
      const specific = name === "" ? [`${dockerfile}.dockerignore`] : [];
      const ignoreFile = specific.find(existsSync) ?? join(directory, ".dockerignore");
      const ignored = new Patterns(existsSync(ignoreFile) ? ignoreLines(readText(ignoreFile)) : []);
      const root = realpathSync(directory);
      const visible = [...new Set(files.filter(existsSync).map((file) => realpathSync(file)))]
        .flatMap((file) => (isPathWithin(root, file) ? relative(root, file) : []))
        .filter((source) => !ignored.matchesPath(rawOf(source)));
      return [[name, visible.map((source) => ({ source, ignoreFile, path: `/${source}` }))] as const];
    }),
  );
  if (contexts.values().every((visible) => visible.length === 0)) return [];

  const platform = parsePlatform("linux/amd64");
  const emptyImage = {
    config: Buffer.from("{}"),
    layers: [],
    chain: "",
    manifest: "",
    id: "",
    reference: "",
    platform,
  };
  const plan = await planBuild(parseDockerfile(build.dockerfile_inline || readText(dockerfile)), {
    request: {
      target: build.target,
      buildArgs: new Map(
        Object.entries(build.args).flatMap(([name, value]) => (value === undefined ? [] : [[name, value]])),
      ),
      allow: ["network.host", "security.insecure"],
      namedContexts: new Map<string, Context>(
        [...contexts.keys()].filter(Boolean).map((name) => [name, { kind: "remote", url: name }]),
      ),
    },
    platform,
    image: async (): Promise<FoundImage> => emptyImage,
  });
  const held = new Map<StagePlan, SecretCopy[]>();
  const heldBy = (stage: StagePlan): SecretCopy[] => {
    const copies = held.get(stage) ?? [
      ...(stage.base.kind === "stage" ? heldBy(stage.base.stage) : []),
      ...stage.steps.flatMap(({ work }) => {
        if (work?.kind !== "copy") return [];
        const { origin } = work;
        const available =
          origin.kind === "stage" ? heldBy(origin.stage) : origin.kind === "context" && contexts.get(origin.name);
        return (available || []).flatMap((file) => destinations(work, file.path).map((path) => ({ ...file, path })));
      }),
    ];
    held.set(stage, [...new Map(copies.map((copy) => [`${copy.source}\0${copy.path}`, copy])).values()]);
    return held.get(stage) ?? [];
  };
  return heldBy(plan.target);
}

/** Where a `COPY` or `ADD` may put the file at `path`. */
function destinations({ sources, dest, parents, exclude }: CopyWork, path: string): string[] {
  const parts = path.split("/").slice(1);
  return sources.flatMap((source) => {
    const pattern = posix.resolve("/", source).slice(1);
    const selected = new Patterns([pattern]);
    const depth =
      pattern === ""
        ? 0
        : 1 + parts.findIndex((_, at) => selected.matchesPath(rawOf(parts.slice(0, at + 1).join("/"))));
    if (pattern !== "" && depth === 0) return [];
    const copied = parts.slice(parents ? 0 : Math.min(depth, parts.length - 1)).join("/");
    if (new Patterns(exclude).matchesPath(rawOf(copied))) return [];
    const mayBeRenamed = depth === parts.length && !parents && !dest.endsWith("/");
    return [posix.join(dest, copied), ...(mayBeRenamed ? [dest] : [])];
  });
}
