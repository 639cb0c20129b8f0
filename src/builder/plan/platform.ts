/** The predefined platform arguments of a Dockerfile. Pure. */
import { formatPlatform, hostPlatform, type Platform } from "../../base/platform.ts";

export { formatPlatform, hostPlatform as host, type Platform, parsePlatform } from "../../base/platform.ts";

/** Returns the arguments that are in global scope without a declaration. */
export function platformArgs(target: Platform, stage: string): [name: string, value: string][] {
  const build = hostPlatform();
  return [
    ["BUILDPLATFORM", formatPlatform(build)],
    ["BUILDOS", build.os],
    ["BUILDOSVERSION", ""],
    ["BUILDARCH", build.architecture],
    ["BUILDVARIANT", build.variant],
    ["TARGETPLATFORM", formatPlatform(target)],
    ["TARGETOS", target.os],
    ["TARGETOSVERSION", ""],
    ["TARGETARCH", target.architecture],
    ["TARGETVARIANT", target.variant],
    ["TARGETSTAGE", stage || "default"],
  ];
}
