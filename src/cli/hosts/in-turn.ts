/** What `skein hosts upgrade` and `reboot` share: the choice of hosts, and the loop that takes one at a time. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { invalid, messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { print } from "../follow.ts";
import { isMember } from "./checks.ts";
import { refuseProblems, type SurveyedHost, surveyHosts } from "./facts.ts";
import { findSwarm, knownLogins, selectedSwarm } from "./find-swarm.ts";
import { type HostsFlags, obstaclesOf } from "./preflight.ts";
import { type HostSessions, parseLogin } from "./session.ts";
import { type ExistingSwarm, type ListedNode, nodeTrouble, waitForNode } from "./swarm.ts";

/** The leader comes last, so that there is one election. */
export const inUpgradeOrder = (nodes: readonly ListedNode[]): ListedNode[] =>
  nodes.toSorted((a, b) => +a.isManager - +b.isManager || +a.isLeader - +b.isLeader || a.name.localeCompare(b.name));

export const hostOfNode = (hosts: readonly SurveyedHost[], { id }: ListedNode) =>
  hosts.find(({ engine }) => engine?.nodeId === id);

/** Logs in to the listed hosts, or else to all whose logins are remembered. `keeper` is a manager, which need not be among them. */
export async function chooseHosts(sessions: HostSessions, logins: readonly string[], flags: HostsFlags) {
  const listed = await surveyHosts(sessions, logins.map(parseLogin));
  const swarm = await (listed.length > 0 ? findSwarm(sessions, listed, flags) : selectedSwarm(sessions, flags));
  refuseProblems(obstaclesOf(listed, swarm));
  if (!swarm) throw invalid("found no running swarm; list the logins of its hosts, or create it with skein hosts add");
  const known = knownLogins(swarm);
  const nodes = inUpgradeOrder(swarm.nodes);
  const chosen = nodes.filter((node) => (listed.length > 0 ? hostOfNode(listed, node) : known[node.id]));
  refuseProblems(
    nodes
      .filter((node) => (node.isManager || chosen.includes(node)) && nodeTrouble(node))
      .map(
        (node) => `${nodeTrouble(node)}; bring it back, or ${node.isManager ? "remove it" : "list the other hosts"}`,
      ),
  );
  const hosts =
    listed.length > 0
      ? listed
      : await surveyHosts(
          sessions,
          chosen.flatMap(({ id }) => known[id] ?? []),
        );
  const managerLogins = nodes.flatMap(({ id, isManager }) => (isManager && known[id]) || []);
  const keeper =
    hosts.find(({ engine }) => engine?.isManager) ?? (await surveyHosts(sessions, managerLogins.slice(0, 1)))[0];
  if (!keeper) throw invalid("list the login of a manager too");
  refuseProblems(obstaclesOf([...new Set([...hosts, keeper])], swarm));
  refuseProblems(
    hosts.flatMap((host) => (isMember(host) ? [] : `${host.session.login} is in no swarm; see skein hosts add`)),
  );
  return { swarm, known, nodes, chosen, hosts, keeper };
}

export async function readUnlockKey({ hasAutolock, manager }: ExistingSwarm): Promise<string> {
  if (!hasAutolock) return "";
  const { UnlockKey } = struct({ UnlockKey: str })(await call(manager, { path: "/swarm/unlockkey" }), "");
  if (!UnlockKey) throw unavailable("failed to get the unlock key; no host was changed");
  return UnlockKey;
}

export interface HostLoop<Turn> {
  readonly swarm: ExistingSwarm;
  readonly timeoutMs: number;
  /** The manager that is asked about the nodes during this turn. */
  manager(turn: Turn): EngineAddress;
  /** `returned` waits until the node works again. */
  restart(turn: Turn, returned: () => Promise<void>): Promise<void>;
  /** How to continue with these turns, of which the first has failed. */
  advice(rest: readonly Turn[]): string;
}

/** Stops at the first host that fails. */
export async function restartInTurn<Turn extends { readonly node: ListedNode }>(
  turns: readonly Turn[],
  { swarm, timeoutMs, manager, restart, advice }: HostLoop<Turn>,
): Promise<void> {
  for (const [index, turn] of turns.entries()) {
    const { node } = turn;
    const waitFor = ({ id, name }: ListedNode) => waitForNode(manager(turn), id, name, timeoutMs);
    try {
      // A manager may have failed since the checks, and one more restart would then cost the quorum.
      for (const other of swarm.nodes.filter(({ isManager }) => isManager)) await waitFor(other);
      await restart(turn, async () => {
        await waitFor(node);
        print(`${node.name}: is Ready${node.isManager ? " and Reachable" : ""} again`);
      });
    } catch (error) {
      const left = turns.slice(index + 1).map(({ node }) => node.name);
      throw new SkeinError("unavailable", messageOf(error), {
        hint: `stopped at ${node.name}${left.length > 0 ? `, before ${left.join(", ")}` : ""}; fix the cause, and ${advice(turns.slice(index))}`,
      });
    }
  }
}
