/** Built-in build arguments, which configure the builder whether or not a Dockerfile declares them. Pure. */
import { invalid, notImplemented } from "../base/errors.ts";
import { parseBool } from "../engine/values.ts";
import type { BuildRequest } from "./types.ts";

export interface BuiltinArgs {
  /** Hostname of RUN steps; undefined for the default. */
  readonly hostname: string | undefined;
  /** Timestamp of the image and its new steps, in milliseconds. */
  readonly epoch: number | undefined;
  /** Cache mounts are not shared between namespaces. */
  readonly cacheNamespace: string;
  /** Whether a git context retains its .git directory. */
  readonly keepGitDir: boolean;
  /** Produce a multi-platform result even for a single platform. */
  readonly multiPlatform: boolean;
  /** Builds with the same value stay on the base images of the previous one, unless they pull. "" if unset. */
  readonly keepBases: string;
}

export function builtinArgs({ buildArgs }: Pick<BuildRequest, "buildArgs">): BuiltinArgs {
  const text = (name: string) => buildArgs.get(name) ?? "";
  const truth = (name: string) => {
    const value = text(name) !== "" && parseBool(text(name));
    if (value === undefined) throw invalid(`invalid boolean value for ${name}: ${text(name)}`);
    return value;
  };
  const epoch = text("SOURCE_DATE_EPOCH");
  if (epoch === "context") throw notImplemented("SOURCE_DATE_EPOCH=context");
  if (!/^\d{0,11}$/.test(epoch)) throw invalid(`invalid SOURCE_DATE_EPOCH: ${epoch}`);
  return {
    hostname: text("BUILDKIT_SANDBOX_HOSTNAME") || undefined,
    epoch: epoch === "" ? undefined : Number(epoch) * 1000,
    cacheNamespace: text("BUILDKIT_CACHE_MOUNT_NS"),
    keepGitDir: truth("BUILDKIT_CONTEXT_KEEP_GIT_DIR"),
    multiPlatform: truth("BUILDKIT_MULTI_PLATFORM"),
    keepBases: text("SKEIN_KEEP_BASES"),
  };
}

/** Whether exported files go into a directory for each platform by default. */
export const isSplit = (request: Pick<BuildRequest, "buildArgs" | "platforms">): boolean =>
  request.platforms.length > 1 || builtinArgs(request).multiPlatform;
