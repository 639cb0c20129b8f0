/** Reaches a swarm through another remembered login while the host of its Docker context is down. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { bool, str, struct } from "../../base/go-json.ts";
import { writeStderr } from "../output.ts";
import { readLogins } from "./logins.ts";

const infoShape = struct({ Swarm: struct({ NodeID: str, ControlAvailable: bool, Cluster: struct({ ID: str }) }) });

/** The addresses that did not respond in this process. Each further attempt could take another 20 s. */
export const unresponsiveAddresses = new Set<string>();

function loginsBeside(address: string) {
  try {
    return Object.entries(readLogins()).flatMap(([swarmId, logins]) => {
      const all = Object.entries(logins).map(([nodeId, login]) => ({ swarmId, nodeId, address: `ssh://${login}` }));
      const others = all.filter((other) => other.address !== address);
      return others.length < all.length ? others : [];
    });
  } catch {
    // A damaged file must not block the commands that do not need it. `skein hosts` reports it.
    return [];
  }
}

/** The host is chosen before the first request, so no request is ever sent twice. */
export function withOtherLogins(target: EngineAddress): EngineAddress {
  if (target.kind !== "ssh") return target;
  const others = loginsBeside(target.address);
  if (others.length === 0) return target;
  const { agent, address: first } = target;
  let address = first;

  async function isManagerOfSwarm(other: (typeof others)[number]): Promise<boolean> {
    agent.redirect(other.address);
    const info = await call({ ...target, address: other.address } as EngineAddress, { path: "/info" }).catch(() => {
      unresponsiveAddresses.add(other.address);
    });
    const { NodeID, ControlAvailable, Cluster } = infoShape(info, "").Swarm;
    // A manager without a quorum does not report the swarm's ID.
    return ControlAvailable && (Cluster.ID ? Cluster.ID === other.swarmId : NodeID === other.nodeId);
  }

  async function choose(): Promise<void> {
    try {
      await call(target, { method: "HEAD", path: "/_ping" });
    } catch (error) {
      unresponsiveAddresses.add(first);
      for (const other of others) {
        if (!(await isManagerOfSwarm(other))) continue;
        address = other.address;
        writeStderr(`skein: ${messageOf(error)}\nskein: using ${address} instead, a manager of the same swarm\n`);
        return;
      }
      agent.redirect(first);
      chosen = undefined;
      throw error;
    }
  }

  let chosen: Promise<void> | undefined;
  return {
    kind: "ssh",
    agent,
    get address() {
      return address;
    },
    prepare: () => (chosen ??= choose()),
  };
}
