/**
 * What containerd calls for a container's shim: a program that starts it and tells its address, and later, when the shim has
 * cleared the container away and is gone, the same again to clear away what is left. The first is needless where the shim runs
 * already (`tasks/shim-prestart.ts`), the second where nothing is left, which is nearly always; and each is two starts of programs
 * written in Go. So a few lines of shell look first.
 */
import { rmSync } from "node:fs";
import { writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { findProgram } from "../oci.ts";
import type { OwnPaths } from "./config.ts";

export const SHIM = "containerd-shim-runc-v2";
/** In the directory of an early shim: its address and pid, a line each. */
export const READY = "ready";

const quoted = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

export function shimStarter(real: string, paths: OwnPaths, namespace: string): string {
  return `#!/bin/sh
# Started in the container's bundle; the last word is what to do.
last= id=
for word; do
  [ "$last" != -id ] || id=$word
  last=$word
done
case $last in
start)
  ready=${quoted(paths.shims)}/$id/${READY}
  if [ -r "$ready" ] && { read -r address && read -r pid; } <"$ready" && [ -d "/proc/$pid" ]; then
    printf %s "$address" >address
    printf %s "$address"
    exit
  fi
  ;;
delete)
  left=
  for each in rootfs/* ${quoted(paths.runtimes)}/*/${quoted(namespace)}/"$id"; do
    [ ! -e "$each" ] || left=1
  done
  [ -n "$left" ] || exit 0
  ;;
esac
exec ${quoted(real)} "$@"
`;
}

export function writeShimStarter(real: string, paths: OwnPaths, namespace: string): void {
  const path = `${paths.programs}/${SHIM}`;
  writeFileAtomicNoSync(path, shimStarter(real, paths, namespace), 0o755);
  // On a disk that is mounted `noexec` containerd would find it, and start nothing. It does without.
  if (!findProgram(path)) rmSync(path);
}
