/** Parses image references with the grammar and error messages of Docker's distribution/reference package. */
import { invalid } from "./errors.ts";

export interface Reference {
  /** The registry's host and port; "docker.io" by default. */
  readonly domain: string;
  /** Path of the repository: "library/alpine". */
  readonly path: string;
  readonly tag?: string;
  /** "sha256:…" */
  readonly digest?: string;
}

const COMPONENT = "[a-z0-9]+(?:(?:\\.|_|__|-+)[a-z0-9]+)*";
const pathPattern = new RegExp(`^${COMPONENT}(?:/${COMPONENT})*$`);
const domainPattern =
  /^(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])(?:\.(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9]))*(?::\d+)?$|^\[[a-fA-F0-9:]+\](?::\d+)?$/;
const tagPattern = /^\w[\w.-]{0,127}$/;
/** With this header, a pull stores an image under its digest only, and leaves the tag as it is. */
export const KEEP_TAG_HEADER = "x-skein-keep-tag";

export const digestPattern = /^sha256:[a-f0-9]{64}$/;
const anyDigestPattern = /^([A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*):([0-9a-fA-F]{32,})$/;
const hexLengths = new Map([
  ["sha256", 64],
  ["sha384", 96],
  ["sha512", 128],
]);
const imageIdPattern = /^[a-f0-9]{64}$/;
const MAX_PATH_LENGTH = 255;

const badFormat = () => invalid("invalid reference format");

/** Splits a repository name into registry and path, and fills in Docker Hub's defaults. */
export function splitDomain(repository: string): { domain: string; path: string } {
  const slash = repository.indexOf("/");
  const first = slash < 0 ? "" : repository.slice(0, slash);
  const hasDomain = /[.:]/.test(first) || first === "localhost" || first !== first.toLowerCase();
  const domain = hasDomain && first !== "index.docker.io" ? first : "docker.io";
  const path = hasDomain ? repository.slice(slash + 1) : repository;
  return { domain, path: domain === "docker.io" && path && !path.includes("/") ? `library/${path}` : path };
}

function checkDigest(digest: string): void {
  const [, algorithm, hex] = anyDigestPattern.exec(digest) ?? [];
  if (!algorithm || !hex) throw badFormat();
  if (!hexLengths.has(algorithm)) throw invalid("unsupported digest algorithm");
  if (hex.length !== hexLengths.get(algorithm)) throw invalid("invalid checksum digest length");
  if (hex !== hex.toLowerCase()) throw invalid("invalid checksum digest format");
}

/** Validates "repository[:tag][@digest]" and returns its parts as they were written. A missing part is empty. */
export function splitReference(text: string): { repository: string; tag: string; digest: string } {
  const [named = "", digest, ...more] = text.split("@");
  const colon = named.lastIndexOf(":");
  const hasTag = colon > named.lastIndexOf("/");
  const repository = hasTag ? named.slice(0, colon) : named;
  const tag = hasTag ? named.slice(colon + 1) : "";
  const { domain, path } = splitDomain(repository);
  if (path !== path.toLowerCase())
    throw invalid(`invalid reference format: repository name (${path}) must be lowercase`);
  // Docker's grammar reads a first component such as "a_b.c", which is not a host name, as part of the path.
  const isValidName = pathPattern.test(path) && (domainPattern.test(domain) || pathPattern.test(domain));
  if (!isValidName || (hasTag && !tagPattern.test(tag)) || more.length > 0) throw badFormat();
  if (path.length > MAX_PATH_LENGTH)
    throw invalid(`repository name must not be more than ${MAX_PATH_LENGTH} characters`);
  if (digest !== undefined) checkDigest(digest);
  return { repository, tag, digest: digest ?? "" };
}

/** Whether Docker accepts the text as a reference. An image ID is not one. */
export function isImageReference(text: string): boolean {
  try {
    splitReference(text);
    return !imageIdPattern.test(text);
  } catch {
    return false;
  }
}

/** Parses a reference for the image store, which supports only SHA-256. Adds the default registry and "library/", but no tag. */
export function parseReference(text: string): Reference {
  if (imageIdPattern.test(text)) {
    throw invalid(`invalid repository name (${text}), cannot specify 64-byte hexadecimal strings`);
  }
  const { repository, tag, digest } = splitReference(text);
  const { domain, path } = splitDomain(repository);
  if (!domainPattern.test(domain)) throw badFormat();
  if (digest && !digestPattern.test(digest)) throw invalid("unsupported digest algorithm");
  return { domain, path, ...(tag ? { tag } : {}), ...(digest ? { digest } : {}) };
}

/** Replaces the tag of `name`, unless `tag` is empty. */
export function withTag(name: string, tag: string): string {
  if (tag === "") return name;
  const { repository, digest } = splitReference(name);
  if (digest) throw invalid("invalid digest format");
  if (!tagPattern.test(tag)) throw invalid("invalid tag format");
  return `${repository}:${tag}`;
}

/** Returns "repository@digest" if there is a digest, otherwise "repository:tag" with "latest" as the default tag. */
export function withDefaultTag(text: string): string {
  const { repository, tag, digest } = splitReference(text);
  return digest ? `${repository}@${digest}` : `${repository}:${tag || "latest"}`;
}

/** The full name of the repository, such as "docker.io/library/alpine". */
export const repositoryOf = (reference: Reference): string => `${reference.domain}/${reference.path}`;

/** The name under which an image is stored. The tag defaults to "latest" unless there is a digest. */
export function fullName(reference: Reference): string {
  const base = repositoryOf(reference);
  if (reference.digest) return `${base}@${reference.digest}`;
  return `${base}:${reference.tag ?? "latest"}`;
}

/** Expands user input to the full name: "alpine" becomes "docker.io/library/alpine:latest". */
export const normalise = (text: string): string => fullName(parseReference(text));

/** Shortens a name for display, as Docker does: "docker.io/library/alpine:latest" becomes "alpine:latest". */
export function familiar(full: string): string {
  if (full.startsWith("docker.io/library/")) return full.slice("docker.io/library/".length);
  if (full.startsWith("docker.io/")) return full.slice("docker.io/".length);
  return full;
}

export function imageRepository(image: string): string {
  try {
    return repositoryOf(parseReference(image));
  } catch {
    // An image ID names no repository.
    return image;
  }
}

/** The tag under which `skein deploy` runs an image that it has built. */
export const releaseTag = /:skein-[0-9a-f]{12}(?=@|$)/;
export const isBuildTag = (reference: string): boolean => releaseTag.test(reference);
