/**
 * Generates provenance in BuildKit's format: an in-toto statement with a SLSA predicate. Skein has no LLB definition,
 * so the statement contains the Dockerfile instead. Pure.
 */
import { formatPlatform, hostPlatform, type Platform } from "../../base/platform.ts";
import type { Provenance } from "../types.ts";

export interface Material {
  readonly uri: string;
  readonly digest?: Readonly<Record<string, string>>;
}

/** Facts about a finished build. */
export interface BuildFacts {
  /** Unique per build. */
  readonly id: string;
  /** Milliseconds since the epoch. */
  readonly startedAt: number;
  readonly endedAt: number;
  readonly materials: readonly Material[];
  /** The materials list all inputs: nothing came from the client's directories. */
  readonly complete: boolean;
  /** Names of the client's directories, such as "context". */
  readonly locals: readonly string[];
  /** The repository or archive that was used as the context. */
  readonly context: Material | undefined;
  readonly dockerfile: { readonly path: string; readonly text: string };
}

export interface Subject {
  /** Fully qualified image names; empty for an untagged image. */
  readonly names: readonly string[];
  readonly platform: Platform;
  readonly manifest: string;
}

interface Statement {
  readonly predicateType: string;
  readonly bytes: Buffer;
}

const hidden = /^(?:build-arg|label):/;

export function provenanceOf(subject: Subject, options: Provenance, facts: BuildFacts): Statement {
  const whole = options.mode === "max";
  const given = Object.entries(options.arguments);
  const args = Object.fromEntries(given.filter(([name]) => whole || !hidden.test(name)));
  const request = {
    frontend: "dockerfile.v0",
    ...(Object.keys(args).length > 0 && { args }),
    ...(facts.locals.length > 0 && { locals: facts.locals.map((name) => ({ name })) }),
  };
  const about = {
    ...(Object.keys(options.vcs).length > 0 && { vcs: options.vcs }),
    ...(whole && { source: { infos: [sourceOf(facts)] } }),
  };
  const known = {
    request,
    about,
    options,
    facts,
    platform: formatPlatform(hostPlatform()),
    all: whole || given.every(([name]) => !hidden.test(name)),
  };
  const [predicateType, predicate] =
    options.version === "v1"
      ? ["https://slsa.dev/provenance/v1", predicateV1(known)]
      : ["https://slsa.dev/provenance/v0.2", predicateV02(known)];
  const [algorithm = "", hex = ""] = subject.manifest.split(":");
  const statement = {
    _type: "https://in-toto.io/Statement/v0.1",
    predicateType,
    subject: subject.names.map((name) => ({
      name: packageUrl(name, subject.platform),
      digest: { [algorithm]: hex },
    })),
    predicate,
  };
  const text = JSON.stringify(statement, (_key, value) => (typeof value === "string" ? masked(value) : value));
  return { predicateType, bytes: Buffer.from(text) };
}

/**
 * Masks the logins in URLs as BuildKit does. A user name may be a token. The "@" before the digest in
 * `docker-image://NAME@sha256:…` ends no login.
 */
const masked = (text: string): string =>
  text.replace(/:\/\/([^\s/]+)@(?!sha\d+:[\da-f]{64})/g, (_, login: string) =>
    login.includes(":") ? "://xxxxx:xxxxx@" : "://xxxxx@",
  );

interface Known {
  readonly request: object;
  readonly about: object;
  readonly options: Provenance;
  readonly facts: BuildFacts;
  readonly platform: string;
  /** Whether the full request is included. */
  readonly all: boolean;
}

const sourceOf = ({ dockerfile: { path, text } }: BuildFacts) => ({
  filename: path,
  language: "Dockerfile",
  data: Buffer.from(masked(text)).toString("base64"),
});

const time = (at: number): string => new Date(at).toISOString();

/** SLSA 0.2. */
const predicateV02 = ({ request, about, options, facts, platform, all }: Known) => ({
  builder: { id: options.builder },
  buildType: "https://mobyproject.org/buildkit@v1",
  ...(facts.materials.length > 0 && { materials: facts.materials }),
  invocation: {
    configSource: { ...facts.context, entryPoint: facts.dockerfile.path },
    parameters: request,
    environment: { platform },
  },
  metadata: {
    buildInvocationID: facts.id,
    buildStartedOn: time(facts.startedAt),
    buildFinishedOn: time(facts.endedAt),
    completeness: { parameters: all, environment: true, materials: facts.complete },
    reproducible: options.reproducible,
    "https://mobyproject.org/buildkit@v1#metadata": about,
  },
});

/** SLSA 1. */
const predicateV1 = ({ request, about, options, facts, platform, all }: Known) => ({
  buildDefinition: {
    buildType: "https://github.com/moby/buildkit/blob/master/docs/attestations/slsa-definitions.md",
    externalParameters: { configSource: { ...facts.context, path: facts.dockerfile.path }, request },
    internalParameters: { builderPlatform: platform },
    ...(facts.materials.length > 0 && { resolvedDependencies: facts.materials }),
  },
  runDetails: {
    builder: { id: options.builder },
    metadata: {
      invocationId: facts.id,
      startedOn: time(facts.startedAt),
      finishedOn: time(facts.endedAt),
      buildkit_metadata: about,
      buildkit_completeness: { request: all, resolvedDependencies: facts.complete },
      ...(options.reproducible && { buildkit_reproducible: true }),
    },
  },
});

/** Converts a name such as "docker.io/library/alpine:3" to a purl: "pkg:docker/alpine@3?platform=linux%2Famd64". */
export function packageUrl(name: string, platform: Platform): string {
  const short = name.replace(/^docker\.io\/(?:library\/)?/, "");
  const [, path = short, tag = "", digest = ""] = /^(.*?)(?::([^:/@]+))?(?:@(.+))?$/.exec(short) ?? [];
  const qualifiers = [
    ...(digest ? [`digest=${digest}`] : []),
    `platform=${encodeURIComponent(formatPlatform(platform))}`,
  ];
  const version = tag && `@${encodeURIComponent(tag)}`;
  return `pkg:docker/${path.split("/").map(encodeURIComponent).join("/")}${version}?${qualifiers.join("&")}`;
}
