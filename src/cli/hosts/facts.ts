/** Logs in to hosts and reads their state, without changing it. */
import { invalid, messageOf } from "../../base/errors.ts";
import { parseCidr, type Subnet } from "../../base/net/address.ts";
import { defaultEncryptions, isEncryptedInterface } from "../../base/net/default-encryption.ts";
import { FIREWALL_SURVEY, parseFirewalls } from "./firewalls.ts";
import type { HostSession, HostSessions } from "./session.ts";
import { type HostEngine, readHostEngine } from "./swarm.ts";

/** It is in the release's directory, so an installation by hand removes it. */
export const INSTALLED_CHECKSUM = "/usr/lib/skein/current/package.sha256";
/** An installation holds it, also after its client has gone. */
export const INSTALL_LOCK = "/run/skein-package.lock";

/** Prints lines of the form `KEY VALUE`. */
export const SURVEY = `set +e; exec 2>/dev/null
has() { command -v "$1" >/dev/null; }
echo "name $(uname -n)"
echo "system $(uname -s)"
echo "cpu $(uname -m) $(getconf LONG_BIT)"
getconf GNU_LIBC_VERSION
[ -d /run/systemd/system ] || echo "lacks systemd"
for program in bash ip ss sha256sum timeout unshare usermod systemd-socket-activate; do has $program || echo "lacks $program"; done
if has apt-get; then echo "format deb"; elif has rpm; then echo "format rpm"; fi
if dpkg-query -S /usr/lib/skein/files >/dev/null; then
  echo "installed deb"
  dpkg-query -s skein | grep -q '^Status: .* installed$' || echo "unfinished"
elif rpm -qf /usr/lib/skein/files >/dev/null; then echo "installed rpm"
elif [ -e /usr/lib/skein/install ]; then echo "installed tar"
fi
[ ! -e ${INSTALL_LOCK} ] || flock --shared --nonblock ${INSTALL_LOCK} true || echo installing
echo "checksum $(cat ${INSTALLED_CHECKSUM})"
systemctl --quiet is-active skeind.service && echo running
{ has dockerd || [ -e /snap/docker/current ]; } && echo docker
[ -z "$(ls -A /var/lib/skein/swarm)" ] || echo membership
grep -qs '"default-address-pools"' /etc/skein/skeind.json /etc/docker/daemon.json && echo pools
echo "encryption $(grep -so '"swarm-default-encryption" *: *"[a-z]*"' /etc/skein/skeind.json | cut -d '"' -f 4)"
unshare --net sh -c 'ip link add probe type wireguard && ip address add fd00::1/128 dev probe' && echo wireguard
for path in /usr/lib /var/tmp "$(ls -d /var/lib/skein || echo /var/lib)"; do
  echo "free $path $(df -Pk "$path" | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4)"
done
ip -o address show up scope global | grep -v temporary | sed 's/^/address /'
for kind in wireguard tun; do ip -o link show type $kind | sed "s/^/link $kind /"; done
${FIREWALL_SURVEY}
ip -o -4 route show | sed 's/^/route /'
ss -Hlntu | sed 's/^/socket /'
echo "groups $(id -nG "$SUDO_USER")"`;

const ownInterface = /^(docker0|docker_gwbridge|br-[0-9a-f]{12}|veth-ingress)$/;
const architectures: Record<string, string> = { "x86_64 64": "amd64", "aarch64 64": "arm64" };

export interface VpnInterface {
  readonly address: string;
  readonly device: string;
  /** Undefined for other VPNs, of which it is unknown whether they encrypt. */
  readonly protocol: "WireGuard" | "Tailscale" | undefined;
}

/** An address does not show a VPN: providers and carriers also use Tailscale's range, 100.64.0.0/10. */
function vpnInterfaces(addresses: readonly string[][], links: readonly string[][]): VpnInterface[] {
  return addresses.flatMap(([, device = "", , cidr = ""]) => {
    const [kind = ""] = links.find(([, , name]) => name?.replace(/@.*|:$/, "") === device) ?? [];
    const known = kind === "wireguard" ? "WireGuard" : "Tailscale";
    const protocol = isEncryptedInterface({ name: device, kind }) ? known : undefined;
    return kind || protocol ? { address: cidr.replace(/\/\d+$/, ""), device, protocol } : [];
  });
}

export function parseSurvey(output: string) {
  const lines = output.split("\n").map((line) => line.trim().split(/\s+/));
  const all = (key: string) => lines.filter(([first]) => first === key).map((words) => words.slice(1));
  const first = (key: string) => all(key)[0]?.join(" ") ?? "";
  const has = (key: string) => all(key).length > 0;
  const foreign = (key: string) => all(key).filter((words) => !words.some((word) => ownInterface.test(word)));
  const addresses = foreign("address").map(([, , , cidr = ""]) => cidr);
  const ranges: Subnet[] = [...addresses, ...foreign("route").map(([cidr = ""]) => cidr)]
    .flatMap((cidr) => parseCidr(cidr.includes("/") ? cidr : `${cidr}/32`)?.subnet ?? [])
    // A VPN replaces the default route with two halves of the address space.
    .filter(({ family, prefix }) => family === 4 && prefix >= 8);
  return {
    name: first("name"),
    system: first("system"),
    cpu: first("cpu"),
    /** Empty if Skein has no package for it. */
    architecture: architectures[first("cpu")] ?? "",
    glibc: first("glibc"),
    missingPrograms: all("lacks").flat(),
    /** The formats of package that it can take, the best one first. */
    formats: has("installed") ? [first("installed")] : [...all("format").flat(), "tar"],
    hasPackage: has("installed"),
    isUnfinished: has("unfinished"),
    isInstalling: has("installing"),
    checksum: first("checksum"),
    isRunning: has("running"),
    hasDocker: has("docker"),
    hasMembership: has("membership"),
    hasOwnPools: has("pools"),
    hasWireguard: has("wireguard"),
    /** The daemon's setting, if the host has one. */
    defaultEncryption: defaultEncryptions.find((name) => name === first("encryption")),
    freeBytes: all("free").map(([path = "", kib]) => ({ path, bytes: Number(kib) * 1024 })),
    addresses: addresses.map((cidr) => cidr.replace(/\/\d+$/, "")),
    vpns: vpnInterfaces(all("address"), all("link")),
    firewalls: parseFirewalls(all),
    /** The IPv4 ranges that it reaches without its default route. */
    ranges,
    /** Such as "7946/tcp". */
    usedPorts: all("socket").map(([protocol, , , , local = ""]) => `${local.split(":").at(-1)}/${protocol}`),
    groups: all("groups").flat(),
  };
}

/** How far a host's clock is ahead of this machine's, as a range that allows for the request's duration. */
export interface ClockOffset {
  readonly leastMs: number;
  readonly mostMs: number;
}

export interface SurveyedHost extends ReturnType<typeof parseSurvey> {
  readonly session: HostSession;
  readonly clock: ClockOffset;
  /** Undefined unless Skein runs. */
  readonly engine: HostEngine | undefined;
}

export async function measureClock(read: () => Promise<number>): Promise<ClockOffset> {
  const sentAt = Date.now();
  const time = await read();
  return { leastMs: time - Date.now(), mostMs: time - sentAt };
}

async function surveyHost(session: HostSession): Promise<SurveyedHost> {
  await session.becomeRoot();
  const facts = parseSurvey(await session.run("check the system", SURVEY));
  if (facts.isInstalling)
    throw invalid(`another run is still installing on ${session.login}; repeat this when it has ended`);
  const clock = await measureClock(async () => 1000 * Number(await session.run("read the clock", "date +%s.%N")));
  return { ...facts, session, clock, engine: facts.isRunning ? await readHostEngine(session.engine) : undefined };
}

/** Throws if there are problems, and lists them all. */
export function refuseProblems(problems: readonly string[]): void {
  if (problems.length > 0) throw invalid(["no host was changed, because:", ...problems].join("\n- "));
}

export async function surveyHosts(sessions: HostSessions, logins: readonly string[]): Promise<SurveyedHost[]> {
  const hosts: SurveyedHost[] = [];
  const problems: string[] = [];
  for (const login of new Set(logins)) {
    try {
      hosts.push(await surveyHost(await sessions.open(login)));
    } catch (error) {
      problems.push(messageOf(error));
    }
  }
  refuseProblems(problems);
  return hosts;
}
