/** Engine API versions: the supported range, and the version prefix of request paths. */
import { invalid } from "../../base/errors.ts";
import { compareVersions } from "../../base/process/programs.ts";

/** The newest and oldest supported Engine API versions. Docker 29.10 supports up to 1.57. */
export const MAX_API = "1.57";
export const MIN_API = "1.24";
/** The Docker Engine release that has this API. Clients compare it with the releases that they support. */
export const DOCKER_RELEASE = "29.10.2";

/** Splits "/v1.47/containers/json"; a path without prefix means the newest version. */
export function splitVersion(path: string): { version: string; path: string; versioned: boolean } {
  const match = /^\/v(\d+\.\d+)(\/.*)$/.exec(path);
  if (!match?.[1] || !match[2]) return { version: MAX_API, path, versioned: false };
  return { version: match[1], path: match[2], versioned: true };
}

/** Throws Docker's error for a client that is too old or too new. */
export function checkVersion(version: string): void {
  if (compareVersions(version, MIN_API) < 0) {
    throw invalid(
      `client version ${version} is too old. Minimum supported API version is ${MIN_API}, ` +
        "please upgrade your client to a newer version",
    );
  }
  if (compareVersions(version, MAX_API) > 0) {
    throw invalid(`client version ${version} is too new. Maximum supported API version is ${MAX_API}`);
  }
}
