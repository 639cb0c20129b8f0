/** Uploads a package to a host, and installs it with the manual's command. */
import { createReadStream, statSync } from "node:fs";
import { basename } from "node:path";
import { singleQuoted } from "../../base/quoting.ts";
import { formatSize } from "../../base/size.ts";
import { print } from "../follow.ts";
import { INSTALL_LOCK, INSTALLED_CHECKSUM, type SurveyedHost } from "./facts.ts";
import type { HostPackage } from "./packages.ts";

const PROGRESS_STEPS = 4;

const installCommands: Record<string, string> = {
  // A new server may still be installing its updates, and its package lists may be stale.
  deb: `export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    dpkg-deb --fsys-tarfile "$file" >/dev/null || { echo "the package is damaged; copy or build it again"; exit 1; }
    set -- install -qq --reinstall --no-remove --no-install-recommends -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0
    apt-get "$@" --download-only "$file" || apt-get -qq update
    apt-get "$@" -o Dpkg::Options::=--force-confold "$file"`,
  rpm: `rpm -q --whatprovides 'libatomic.so.1()(64bit)' || dnf -qy install libatomic
    rpm -U --force "$file"`,
  tar: 'tar -xf "$file" && set -- ./skein-*/install && "$1"',
};

/** apt cannot reinstall a package whose configuration has failed. */
const REPEAT_DEB = 'DEBIAN_FRONTEND=noninteractive dpkg --force-confold --install "$file"';

/** It also follows a failed upgrade, which restarts the previous version. */
export const unlockScript = (key: string, log: string): string => `for _ in $(seq 60); do
  case $(docker info --format '{{.Swarm.LocalNodeState}}' 2>/dev/null) in
    locked) echo ${singleQuoted(key)} | docker swarm unlock >>${log} 2>&1 || true ;;
    active) break ;;
  esac
  sleep 1
done`;

/** Once it has the whole package, the script writes nothing to the client, so it finishes even if the client is lost. */
export function installScript(host: SurveyedHost, { path, format, checksum }: HostPackage, unlockKey = ""): string {
  return `directory=$(mktemp -d /var/tmp/skein-package.XXXXXX)
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' PIPE
cd "$directory"
file=./${basename(path)}
cat >"$file"
echo "${checksum}  $file" | sha256sum --check --status || { echo "the uploaded file has another checksum" >&2; exit 1; }
exec 9>${INSTALL_LOCK}
flock --wait 5 9 || { echo "another run is installing" >&2; exit 1; }
# A power failure leaves its upload behind.
find /var/tmp/ -maxdepth 1 -name 'skein-package.*' -user root ! -path "$directory" -exec rm -rf {} +
daemon() { systemctl show --property=MainPID --value skeind.service; }
before=$(daemon)
release=$(readlink /usr/lib/skein/current || true)
status=0
(${host.isUnfinished ? REPEAT_DEB : installCommands[format]}) >log 2>&1 || status=$?
# A host's policy can keep packages from starting services.
[ $status != 0 ] || [ "$(daemon)" != "$before" ] || systemctl restart skeind.service >>log 2>&1 || status=$?
${unlockKey && unlockScript(unlockKey, "log")}
# rpm only warns when a script fails. After a rollback, the current release is not the package's.
if [ $status != 0 ] || [ "$(readlink /usr/lib/skein/current)" = "$release" ]; then tail -n 15 log >&2; exit 1; fi
echo ${checksum} >${INSTALLED_CHECKSUM}`;
}

async function* withProgress(name: string, { path, version }: HostPackage): AsyncIterable<Buffer> {
  const { size } = statSync(path);
  const stepOf = (bytes: number) => Math.floor((PROGRESS_STEPS * bytes) / size);
  let sent = 0;
  print(`${name}: uploading ${formatSize(size)}`);
  for await (const part of createReadStream(path)) {
    yield part;
    sent += part.length;
    if (stepOf(sent) > stepOf(sent - part.length))
      print(`${name}: uploaded ${(100 * stepOf(sent)) / PROGRESS_STEPS} %`);
  }
  print(`${name}: installing ${version}`);
}

export async function installPackage(host: SurveyedHost, file: HostPackage, unlockKey?: string): Promise<void> {
  await host.session.run("install the package", installScript(host, file, unlockKey), withProgress(host.name, file));
}
