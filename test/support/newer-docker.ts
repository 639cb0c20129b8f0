/**
 * A newer Docker Engine than Debian 12's, which supports neither overlay networks over IPv6 nor encryption on a data
 * path port other than 4789. It is Debian's latest, unpacked and never installed, unless SKEIN_LAB_DOCKERD names
 * another one.
 */
import { execFileSync } from "node:child_process";
import { debianLatest } from "./debian-latest.ts";

/** Includes the matching containerd. runc is this machine's, because Debian's latest needs a newer libc. */
const packages = ["docker.io", "containerd"];
/** The first release that supports IPv6 tunnel endpoints. */
const SINCE = 25;

/** Returns the path of `dockerd`. The first call needs a network. */
export function newerDocker(): string {
  const path = process.env.SKEIN_LAB_DOCKERD ?? `${debianLatest("docker", packages)}/usr/sbin/dockerd`;
  const version = execFileSync(path, ["--version"], { encoding: "utf8" }).trim();
  const major = Number(/version (\d+)\./.exec(version)?.[1]);
  if (major < SINCE) throw new Error(`${path} is ${version}: this wants ${SINCE} or newer`);
  return path;
}
