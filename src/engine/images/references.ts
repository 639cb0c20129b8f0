/** Image names: the full form inside ("docker.io/library/alpine:latest"), the short one for people ("alpine:latest"). */
import { invalid } from "../../base/errors.ts";

/** As `docker images` shows it. */
export function familiar(reference: string): string {
  return reference.replace(/^docker\.io\/(library\/)?/, "");
}

const repositoryPattern =
  /^(?:[a-zA-Z0-9.-]+(?::\d+)?\/)?[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*(?:\/[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*)*$/;
const tagPattern = /^[\w][\w.-]{0,127}$/;
const digestPattern = /^[a-z0-9]+(?:[.+_-][a-z0-9]+)*:[0-9a-fA-F]{32,}$/;

interface Reference {
  /** Without tag and digest. */
  readonly repository: string;
  readonly tag: string;
  readonly digest: string;
}

/** Splits "repo[:tag][@digest]"; throws Docker's words. */
export function parseReference(text: string): Reference {
  const at = text.indexOf("@");
  const digest = at < 0 ? "" : text.slice(at + 1);
  const rest = at < 0 ? text : text.slice(0, at);
  const colon = rest.lastIndexOf(":");
  const hasTag = colon > rest.lastIndexOf("/");
  const repository = hasTag ? rest.slice(0, colon) : rest;
  const tag = hasTag ? rest.slice(colon + 1) : "";
  if (!repositoryPattern.test(repository)) {
    if (repositoryPattern.test(repository.toLowerCase())) {
      throw invalid(`invalid reference format: repository name (${repository}) must be lowercase`);
    }
    throw invalid("invalid reference format");
  }
  if (hasTag && !tagPattern.test(tag)) throw invalid("invalid tag format");
  if (at >= 0 && !digestPattern.test(digest)) throw invalid("invalid digest format");
  return { repository, tag, digest };
}

/** A tag that is given beside a name takes the place of the name's own. */
export function withTag(name: string, tag: string): string {
  if (tag === "") return name;
  const { repository, digest } = parseReference(name);
  if (digest) throw invalid("invalid digest format");
  return `${repository}:${tag}`;
}

/** repo:tag, with "latest" where nothing is said. */
export function withDefaultTag(text: string): string {
  const { repository, tag, digest } = parseReference(text);
  if (digest) return `${repository}@${digest}`;
  return `${repository}:${tag || "latest"}`;
}
