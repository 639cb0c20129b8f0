/** Finds the swarm that `--host`, `--context` or a listed host names. */
import { type EngineFlags, engineOf } from "../engine-selection.ts";
import { refuseProblems, type SurveyedHost, surveyHosts } from "./facts.ts";
import { readLogins } from "./logins.ts";
import { type HostSessions, parseLogin } from "./session.ts";
import { type ExistingSwarm, readExistingSwarm } from "./swarm.ts";

export const namesEngine = ({ host, context }: EngineFlags): boolean => host !== undefined || context !== undefined;

/** The login of the manager through which the swarm was read, if that was over SSH. */
export function managerLogin({ manager }: ExistingSwarm): string | undefined {
  if (manager.kind === "ssh") return parseLogin(manager.address);
  return manager.kind === "tunnel" ? manager.node : undefined;
}

export async function findSwarm(
  sessions: HostSessions,
  hosts: readonly SurveyedHost[],
  flags: EngineFlags,
): Promise<ExistingSwarm | undefined> {
  const remembered = Object.values(readLogins());
  if (namesEngine(flags)) return readExistingSwarm(engineOf(flags));
  const members = hosts.filter(({ engine }) => engine?.state === "active");
  const [member] = members;
  if (!member?.engine) return undefined;
  const logins = member.engine.managerIds.flatMap((id) => remembered.flatMap((nodes) => nodes[id] ?? []));
  const manager =
    members.find(({ engine }) => engine?.isManager) ?? (await surveyHosts(sessions, logins.slice(0, 1)))[0];
  if (!manager)
    refuseProblems([`${member.session.login} is a worker; also list one of its managers, or use --context`]);
  return manager && readExistingSwarm(manager.session.engine);
}
