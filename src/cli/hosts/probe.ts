/** Tries the swarm's ports between hosts that do not have Skein yet, with the programs of systemd and bash. */
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { finished } from "node:stream/promises";
import { messageOf, unavailable } from "../../base/errors.ts";
import { singleQuoted } from "../../base/quoting.ts";
import { isProbed, type ProbePeer, type ProbeResults, sshPortsOf } from "./addresses.ts";
import type { HostSession } from "./session.ts";

/** Prints a line when all ports listen, and then the probes that arrive, until its input ends. */
export const listenerScript = (ports: readonly string[], run: string): string => `
trap 'kill $listeners 2>/dev/null || true; wait' EXIT
for port in ${ports.join(" ")}; do
  case $port in */udp) mode=--datagram ;; *) mode=--accept ;; esac
  timeout 300 systemd-socket-activate $mode --listen \${port%/*} sh -c 'exec grep -a --line-buffered ^${run} <&3' 2>/dev/null &
  listeners="$listeners $!"
  until [ -n "$(ss -Hln --\${port#*/} sport = :\${port%/*})" ]; do
    kill -0 $! 2>/dev/null || { echo "cannot listen on $port" >&2; exit 1; }
    sleep 0.1
  done
done
echo listening
cat >/dev/null
sleep 1`;

/** `send` repeats its probe, because a datagram may be lost. `connect` sends nothing to the server that has the port. */
export const senderFunctions = (label: string): string => `exec 2>/dev/null
# shellcheck disable=SC2016 # bash expands the arguments.
send() { timeout 6 bash -c 'for try in 1 2 3; do echo "$0" >"$1"; sleep 0.3; done' "${label} $1 $2" "/dev/\${2#*/}/$1/\${2%/*}" & }
# shellcheck disable=SC2016
connect() { timeout 6 bash -c 'true >"$1" && echo "$0"' "connected $1 $2" "/dev/tcp/$1/\${2%/*}" & }
source_of() { echo "source $1 $(ip -o route get "$1" | sed -n 's/.* src \\([^ ]*\\).*/\\1/p')"; }`;

const probesTo = (peer: ProbePeer): string[] =>
  peer.addresses
    .map(singleQuoted)
    .flatMap((address) => [
      `source_of ${address}`,
      ...peer.newPorts.map((port) => `send ${address} ${port}`),
      ...[...peer.servedPorts, ...sshPortsOf(peer)].map((port) => `connect ${address} ${port}`),
    ]);

/** Returns a function that stops the listeners, and returns what they have received. */
async function listen(session: HostSession, ports: readonly string[], run: string): Promise<() => Promise<string>> {
  let output = "";
  const script = session.start(listenerScript(ports, run)).on("data", (data) => {
    output += data;
  });
  await once(script, "data").catch((error) => {
    throw unavailable(`failed to test the ports of ${session.login}: ${messageOf(error)}`);
  });
  return () => finished(script.end()).then(() => output);
}

export async function probePeers(peers: readonly ProbePeer[]): Promise<ProbeResults> {
  const run = randomUUID();
  const labelOf = (peer: ProbePeer) => `${run} ${peers.indexOf(peer)}`;
  const listeners = await Promise.all(
    peers.map(({ session, newPorts }) => (session && newPorts.length > 0 ? listen(session, newPorts, run) : undefined)),
  );
  const sent = await Promise.all(
    peers.map((from) => {
      const probes = peers.filter((to) => isProbed(from, to)).flatMap(probesTo);
      return from.session?.run("test the ports", [senderFunctions(labelOf(from)), ...probes, "wait"].join("\n"));
    }),
  );
  const received = await Promise.all(listeners.map((stop) => stop?.()));
  const lines = new Map(
    peers.map((peer, index) => [peer, new Set([sent[index], received[index]].join("\n").split("\n"))]),
  );
  return {
    reaches: (from, to, address, port) =>
      to.newPorts.includes(port)
        ? lines.get(to)?.has(`${labelOf(from)} ${address} ${port}`) === true
        : lines.get(from)?.has(`connected ${address} ${port}`) === true,
    sourceOf: (from, destination) =>
      from.addresses.find((source) => lines.get(from)?.has(`source ${destination} ${source}`)),
  };
}
