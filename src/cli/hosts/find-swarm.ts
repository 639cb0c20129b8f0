/** Finds the swarm that `--host`, `--context` or a listed host names. */
import { existsSync } from "node:fs";
import { LOCAL_SOCKET } from "../../base/engine-client.ts";
import { invalid } from "../../base/errors.ts";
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

/** The logins by node ID. */
export const knownLogins = (swarm: ExistingSwarm): Record<string, string | undefined> => ({
  [swarm.managerId]: managerLogin(swarm),
  ...readLogins()[swarm.id],
});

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

/** The swarm of the selected engine. If the user has selected none that could be a swarm's, it is the only remembered one. */
export async function selectedSwarm(sessions: HostSessions, flags: EngineFlags): Promise<ExistingSwarm | undefined> {
  const target = engineOf(flags);
  const { DOCKER_HOST, DOCKER_CONTEXT } = process.env;
  if (namesEngine(flags) || DOCKER_HOST || DOCKER_CONTEXT || target.kind !== "unix" || existsSync(LOCAL_SOCKET))
    return readExistingSwarm(target);
  const [only, ...others] = Object.values(readLogins());
  if (!only || others.length > 0) throw invalid("choose the swarm with --context");
  // The first host may be the one that is lost.
  const logins = Object.values(only);
  for (const login of logins.slice(0, -1)) {
    const hosts = await surveyHosts(sessions, [login]).catch(() => []);
    if (hosts[0]?.engine?.isManager) return findSwarm(sessions, hosts, flags);
  }
  return findSwarm(sessions, await surveyHosts(sessions, logins.slice(-1)), flags);
}
