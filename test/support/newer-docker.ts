/**
 * A newer Docker Engine than Debian 12 has, for what the older one cannot: overlay networks over IPv6, and encryption on another
 * data path port than 4789. It is Debian's latest, unpacked and never installed, unless SKEIN_LAB_DOCKERD names another one.
 */
import { execFileSync } from "node:child_process";
import { debianLatest } from "./debian-latest.ts";

/** Its own containerd as well. runc is this machine's: Debian's latest wants a newer libc. */
const packages = ["docker.io", "containerd"];
/** The first that takes addresses of IPv6 for its tunnels. */
const SINCE = 25;

/** Where its `dockerd` is. The first call wants a network. */
export function newerDocker(): string {
  const path = process.env.SKEIN_LAB_DOCKERD ?? `${debianLatest("docker", packages)}/usr/sbin/dockerd`;
  const version = execFileSync(path, ["--version"], { encoding: "utf8" }).trim();
  const major = Number(/version (\d+)\./.exec(version)?.[1]);
  if (major < SINCE) throw new Error(`${path} is ${version}: this wants ${SINCE} or newer`);
  return path;
}
