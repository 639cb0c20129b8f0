/** `skein hosts upgrade`: backs up the swarm's state, and upgrades the workers and then the managers, one at a time. */
import { compareVersions } from "../../base/process/programs.ts";
import { count } from "../../base/text.ts";
import { confirmChange } from "../confirm.ts";
import { print } from "../follow.ts";
import { writeStdout } from "../output.ts";
import { table } from "../show/table.ts";
import { backUp, deleteExpiredBackups } from "./backup.ts";
import { spaceProblems } from "./checks.ts";
import { defaultPinLines } from "./default-pins.ts";
import { refuseProblems, type SurveyedHost } from "./facts.ts";
import { chooseHosts, hostOfNode, readUnlockKey, restartInTurn } from "./in-turn.ts";
import { installPackage } from "./install.ts";
import { rememberLogin } from "./logins.ts";
import { type HostPackage, packagesFor, packagesText } from "./packages.ts";
import { type HostsFlags, unlessIgnored } from "./preflight.ts";
import { HostSessions } from "./session.ts";
import { type ExistingSwarm, type ListedNode, outdatedNodeProblems } from "./swarm.ts";

interface Upgrade {
  readonly node: ListedNode;
  readonly host: SurveyedHost;
  readonly file: HostPackage;
}

const packageProblems = ({ hasPackage, name }: SurveyedHost): string[] =>
  hasPackage ? [] : [`${name} has not installed Skein from a package; upgrade it by hand (docs/upgrade.md)`];

async function upgradeInTurn(
  swarm: ExistingSwarm,
  upgrades: readonly Upgrade[],
  keeper: SurveyedHost,
  hosts: readonly SurveyedHost[],
  timeoutMs: number,
) {
  const unlockKey = await readUnlockKey(swarm);
  await deleteExpiredBackups([...new Set([...hosts, keeper])], await backUp(keeper));
  await restartInTurn(upgrades, {
    swarm,
    timeoutMs,
    manager: () => keeper.session.engine,
    async restart({ node, host, file }, returned) {
      await installPackage(host, file, node.isManager ? unlockKey : "");
      await returned();
    },
    advice: () => "repeat the command",
  });
}

export async function upgradeHosts(logins: readonly string[], flags: HostsFlags): Promise<void> {
  using sessions = new HostSessions();
  const { swarm, known, nodes, chosen, hosts, keeper } = await chooseHosts(sessions, logins, flags);
  refuseProblems(outdatedNodeProblems(nodes));
  refuseProblems([...hosts.flatMap(packageProblems), ...unlessIgnored(flags, "space", hosts.flatMap(spaceProblems))]);

  const packages = packagesFor(hosts, flags.package);
  const upgrades = chosen.flatMap((node) => {
    const host = hostOfNode(hosts, node);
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
    const host = hostOfNode(hosts, node);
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
  const unknown = nodes.filter((node) => !hostOfNode(hosts, node) && !known[node.id]).map(({ name }) => name);
  if (unknown.length > 0) print(`No login is known for ${unknown.join(", ")}; run skein hosts upgrade USER@HOST…`);
}
