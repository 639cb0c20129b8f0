/** Resolves frontend attributes to build contexts: client directories, URLs and images. */
import { posix } from "node:path";
import type { Readable } from "node:stream";
import { invalid } from "../../base/errors.ts";
import { decodeText } from "../../base/text-encoding.ts";
import type { BuildEvent, BuildRequest, BuiltImage, Context, Files } from "../types.ts";
import { attributesWithPrefix, type FrontendAttributes } from "./attributes.ts";
import { uploadOf } from "./client.ts";
import { contentOf } from "./content.ts";
import type { SourceText } from "./failure.ts";
import type { BuildSession } from "./sessions.ts";
import { withTransferProgress } from "./transfer-progress.ts";

export interface ContextOptions {
  readonly attributes: FrontendAttributes;
  /** Opens a client directory by name. */
  readonly local: (name: string) => Promise<Files>;
  readonly session: BuildSession | undefined;
  /** The context archive, if it was sent with the request. */
  readonly archive: Readable | undefined;
  /** Results of other builds, by input name. */
  readonly inputs: ReadonlyMap<string, readonly BuiltImage[]>;
  readonly signal: AbortSignal;
  readonly emit: (event: BuildEvent) => void;
  /** Called with the Dockerfile's text. */
  readonly onSource: (source: SourceText) => void;
}

type Contexts = Pick<BuildRequest, "context" | "dockerfile" | "namedContexts">;

export async function contextsOf(options: ContextOptions): Promise<Contexts> {
  const { attributes, local } = options;
  const url = attributes[attributes.contextkey ?? "context"] ?? "";
  const path = attributes.filename || "Dockerfile";
  const forced = attributes.dockerfilekey;
  const context = await mainContext(options, url);
  const elsewhere = context.kind === "files" || forced !== undefined;
  const dockerfile = {
    path,
    ...(elsewhere && { files: sourceFiles(await local(forced ?? "dockerfile"), path, options) }),
  };
  return { context, dockerfile, namedContexts: await namedContexts(options) };
}

async function mainContext(options: ContextOptions, url: string): Promise<Context> {
  const { archive, local, session, signal, emit } = options;
  if (archive) return { kind: "archive", archive };
  if (url === "") return { kind: "files", files: ignoringFiles(await local("context"), emit) };
  if (session && /^https?:\/\/buildkit-session\//.test(url)) {
    return { kind: "archive", archive: uploadOf(session, new URL(url), signal) };
  }
  return { kind: "remote", url };
}

async function namedContexts(options: ContextOptions): Promise<ReadonlyMap<string, Context>> {
  const contexts = new Map<string, Context>();
  for (const [key, value] of attributesWithPrefix(options.attributes, "context:")) {
    contexts.set(key, await namedContext(options, key, value));
  }
  return contexts;
}

async function namedContext(
  { local, inputs, session, signal }: ContextOptions,
  name: string,
  value: string,
): Promise<Context> {
  const [, scheme = "", rest = ""] = /^([^:]*):([\s\S]*)$/.exec(value) ?? [];
  switch (scheme.startsWith("git@") ? "git" : scheme) {
    case "local":
      return { kind: "files", files: await local(rest) };
    case "docker-image":
      return { kind: "image", reference: rest.replace(/^\/\//, "") };
    case "input": {
      const images = inputs.get(rest);
      if (images === undefined) throw invalid(`invalid input ${rest} for ${name}`);
      return { kind: "built", images };
    }
    case "git":
    case "http":
    case "https":
    case "ssh":
      return { kind: "remote", url: value };
    case "oci-layout": {
      const [, store, digest] = /^(?:\/\/)?([^:@/]+)(?::[^@]*)?@(sha256:[0-9a-f]{64})$/.exec(rest) ?? [];
      if (store === undefined || digest === undefined || !session) {
        throw invalid(`could not parse oci-layout reference ${JSON.stringify(rest)}`);
      }
      return { kind: "layout", digest, source: contentOf(session, `oci:${store}`, signal) };
    }
    default:
      throw invalid(`unsupported context source ${scheme} for ${name}`);
  }
}

/** Reports loading the Dockerfile as a step, and falls back to the lowercase file name. */
function sourceFiles(files: Files, dockerfile: string, { emit, onSource }: ContextOptions): Files {
  const name = `[internal] load build definition from ${dockerfile}`;
  return {
    ...files,
    async read(path, options) {
      if (path !== dockerfile) return await files.read(path, options);
      const found = await withTransferProgress(emit, name, "transferring dockerfile", async (progress) => {
        let there = await files.read(path, options);
        if (!there && posix.basename(path) === "Dockerfile") {
          there = await files.read(posix.join(posix.dirname(path), "dockerfile"), options);
        }
        progress(there?.length ?? 0);
        return there;
      });
      if (found) onSource({ name: path, text: decodeText(found).toWellFormed() });
      return found;
    },
  };
}

/** Reports loading the .dockerignore as a step. */
function ignoringFiles(files: Files, emit: (event: BuildEvent) => void): Files {
  return {
    ...files,
    async read(path, options) {
      const read = () => files.read(path, options);
      return path === ".dockerignore"
        ? await withTransferProgress(emit, `[internal] load ${path}`, "transferring context", read)
        : await read();
    },
  };
}
