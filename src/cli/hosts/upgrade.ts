/** `skein hosts upgrade`: backs up the swarm's state, and upgrades the workers and then the managers, one at a time. */
import { call } from "../../base/engine-client.ts";
import { invalid, messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { compareVersions } from "../../base/process/programs.ts";
import { count } from "../../base/text.ts";
import { confirmChange } from "../confirm.ts";
import { print } from "../follow.ts";
import { writeStdout } from "../output.ts";
import { table } from "../show/table.ts";
import { backUp, deleteExpiredBackups } from "./backup.ts";
import { isMember, spaceProblems } from "./checks.ts";
import { defaultPinLines } from "./default-pins.ts";
import { refuseProblems, type SurveyedHost, surveyHosts } from "./facts.ts";
import { findSwarm, knownLogins, selectedSwarm } from "./find-swarm.ts";
import { installPackage } from "./install.ts";
import { rememberLogin } from "./logins.ts";
import { type HostPackage, packagesFor, packagesText } from "./packages.ts";
import { type HostsFlags, obstaclesOf, unlessIgnored } from "./preflight.ts";
import { HostSessions, parseLogin } from "./session.ts";
import { type ExistingSwarm, type ListedNode, nodeTrouble, outdatedNodeProblems, waitForNode } from "./swarm.ts";

interface Upgrade {
  readonly node: ListedNode;
  readonly host: SurveyedHost;
  readonly file: HostPackage;
}

/** The leader comes last, so that there is one election. */
export const inUpgradeOrder = (nodes: readonly ListedNode[]): ListedNode[] =>
  nodes.toSorted((a, b) => +a.isManager - +b.isManager || +a.isLeader - +b.isLeader || a.name.localeCompare(b.name));

function unfitHost(host: SurveyedHost): string[] {
  if (!isMember(host)) return [`${host.session.login} is in no swarm; see skein hosts add`];
  return host.hasPackage
    ? []
    : [`${host.name} has not installed Skein from a package; upgrade it by hand (docs/upgrade.md)`];
}

async function readUnlockKey({ hasAutolock, manager }: ExistingSwarm): Promise<string> {
  if (!hasAutolock) return "";
  const { UnlockKey } = struct({ UnlockKey: str })(await call(manager, { path: "/swarm/unlockkey" }), "");
  if (!UnlockKey) throw unavailable("failed to get the unlock key; no host was changed");
  return UnlockKey;
}

async function upgradeInTurn(
  swarm: ExistingSwarm,
  upgrades: readonly Upgrade[],
  keeper: SurveyedHost,
  hosts: readonly SurveyedHost[],
  timeoutMs: number,
) {
  const unlockKey = await readUnlockKey(swarm);
  await deleteExpiredBackups([...new Set([...hosts, keeper])], await backUp(keeper));
  const waitFor = ({ id, name }: ListedNode) => waitForNode(keeper.session.engine, id, name, timeoutMs);
  for (const [index, { node, host, file }] of upgrades.entries()) {
    try {
      // A manager may have failed since the checks, and one more restart would then cost the quorum.
      for (const manager of swarm.nodes.filter(({ isManager }) => isManager)) await waitFor(manager);
      await installPackage(host, file, node.isManager ? unlockKey : "");
      await waitFor(node);
      print(`${node.name}: is Ready${node.isManager ? " and Reachable" : ""} again`);
    } catch (error) {
      const left = upgrades.slice(index + 1).map(({ node }) => node.name);
      throw new SkeinError("unavailable", messageOf(error), {
        hint: `stopped at ${node.name}${left.length > 0 ? `, before ${left.join(", ")}` : ""}; fix the cause, and repeat the command`,
      });
    }
  }
}

export async function upgradeHosts(logins: readonly string[], flags: HostsFlags): Promise<void> {
  using sessions = new HostSessions();
  const listed = await surveyHosts(sessions, logins.map(parseLogin));
  const swarm = await (listed.length > 0 ? findSwarm(sessions, listed, flags) : selectedSwarm(sessions, flags));
  refuseProblems(obstaclesOf(listed, swarm));
  if (!swarm) throw invalid("found no running swarm; list the logins of its hosts, or create it with skein hosts add");
  const known = knownLogins(swarm);
  const hostIn = (all: readonly SurveyedHost[], { id }: ListedNode) => all.find(({ engine }) => engine?.nodeId === id);
  const nodes = inUpgradeOrder(swarm.nodes);
  refuseProblems(outdatedNodeProblems(nodes));
  const chosen = nodes.filter((node) => (listed.length > 0 ? hostIn(listed, node) : known[node.id]));
  refuseProblems(
    nodes
      .filter((node) => (node.isManager || chosen.includes(node)) && nodeTrouble(node))
      .map(
        (node) => `${nodeTrouble(node)}; bring it back, or ${node.isManager ? "demote it" : "list the other hosts"}`,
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
  if (!keeper) throw invalid("list the login of a manager too, on which to back up the swarm's state");
  refuseProblems(obstaclesOf([...new Set([...hosts, keeper])], swarm));
  refuseProblems([...hosts.flatMap(unfitHost), ...unlessIgnored(flags, "space", hosts.flatMap(spaceProblems))]);

  const packages = packagesFor(hosts, flags.package);
  const upgrades = chosen.flatMap((node) => {
    const host = hostIn(hosts, node);
    const file = host && packages.get(host);
    return host && file && (host.checksum !== file.checksum || host.isUnfinished) ? { node, host, file } : [];
  });
  refuseProblems(
    upgrades
      .filter(({ host, file }) => compareVersions(file.version, host.engine?.version ?? "") < 0)
      .map(
        ({ host, file }) => `${host.name} runs ${host.engine?.version}, and cannot be downgraded to ${file.version}`,
      ),
  );
  const rows = nodes.map((node) => {
    const host = hostIn(hosts, node);
    const upgrade = upgrades.find((planned) => planned.node === node);
    const whyNot = host ? "it has this package" : known[node.id] ? "it is not listed" : "no login is known";
    const step = upgrade ? `install ${upgrade.file.version}` : `none: ${whyNot}`;
    return [
      node.name,
      host?.session.login ?? "",
      node.isManager ? "manager" : "worker",
      host?.engine?.version ?? "",
      step,
    ];
  });
  writeStdout(
    `Swarm: ${swarm.id}\n${packagesText(packages)}\n${table(["HOST", "LOGIN", "ROLE", "VERSION", "STEP"], rows)}\n`,
  );
  for (const line of upgrades.length > 0 ? await defaultPinLines(swarm) : []) print(line);
  if (flags.dryRun) return;
  if (upgrades.length > 0) {
    print(`Read the changelog first. The swarm's state is saved on ${keeper.name}.`);
    print("Containers keep running, unless a host is so busy that its restart outlasts the heartbeat timeout (15 s).");
    if (!flags.yes) await confirmChange(`Upgrade ${count(upgrades.length, "host")} in this order?`);
  }
  for (const { engine, session } of hosts) rememberLogin(swarm.id, engine?.nodeId ?? "", session.login);
  if (upgrades.length > 0) await upgradeInTurn(swarm, upgrades, keeper, hosts, flags.timeout);
  print(`Upgraded ${count(upgrades.length, "host")}.`);
  const unknown = nodes.filter((node) => !hostIn(hosts, node) && !known[node.id]).map(({ name }) => name);
  if (unknown.length > 0) print(`No login is known for ${unknown.join(", ")}; run skein hosts upgrade USER@HOST…`);
}
