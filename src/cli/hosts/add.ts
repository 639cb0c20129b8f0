/** `skein hosts add`. Every step follows from the hosts' present state, so a second run completes an interrupted one. */
import { call, type EngineAddress, engineRequest, targetOf } from "../../base/engine-client.ts";
import { invalid, messageOf, SkeinError } from "../../base/errors.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import { singleQuoted } from "../../base/quoting.ts";
import { count } from "../../base/text.ts";
import { systemClock } from "../../base/time/clock.ts";
import type { DoctorReport } from "../../diagnostics/doctor/types.ts";
import { confirmChange } from "../confirm.ts";
import { doctorText, exitStatusOf } from "../doctor/text.ts";
import { print } from "../follow.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { MANAGER_PORT } from "./addresses.ts";
import { needsPackage } from "./checks.ts";
import { createDockerContext, planContext } from "./context.ts";
import { type SurveyedHost, surveyHosts } from "./facts.ts";
import { reportsError, settledReport } from "./final-check.ts";
import { findSwarm, managerLogin } from "./find-swarm.ts";
import { installPackage } from "./install.ts";
import { readLogins, rememberLogin } from "./logins.ts";
import { type HostPackage, packagesFor, packagesText } from "./packages.ts";
import { type PlannedHost, type SetupPlan, setupPlanText } from "./plan.ts";
import { type PreflightFlags, planSetup } from "./preflight.ts";
import { HostSessions, parseLogin } from "./session.ts";
import {
  type ExistingSwarm,
  PENDING_MANAGERS,
  readExistingSwarm,
  readHostEngine,
  setSwarmLabel,
  updateSpec,
  waitForNode,
} from "./swarm.ts";

interface AddFlags extends PreflightFlags {
  readonly contextName?: string;
}

async function enterSwarm({ host, address }: PlannedHost, how: "init" | "join", more: object): Promise<void> {
  print(`${host.name}: ${how === "init" ? "creating the swarm" : "joining as a worker"}`);
  const body = {
    ListenAddr: formatHostPort({ host: address.includes(":") ? "::" : "0.0.0.0", port: MANAGER_PORT }),
    AdvertiseAddr: formatHostPort({ host: address, port: MANAGER_PORT }),
    ...more,
  };
  await call(host.session.engine, { method: "POST", path: `/swarm/${how}`, body, timeoutMs: 0 });
}

/** Creates the swarm if there is none, and returns its current state. */
async function ensureSwarm({ swarm, hosts, pool, encryption }: SetupPlan): Promise<ExistingSwarm> {
  if (swarm) return readExistingSwarm(swarm.manager);
  const [founder] = hosts;
  if (!founder) throw new Error("the plan has no host");
  const pending = hosts.filter(({ steps }) => steps.includes("promote")).map(({ host }) => host.name);
  await enterSwarm(founder, "init", {
    DefaultAddrPool: [pool],
    SubnetSize: 24,
    DefaultEncryption: encryption,
    Spec: { Labels: { [PENDING_MANAGERS]: pending.join(",") || undefined } },
  });
  const created = await readExistingSwarm(founder.host.session.engine);
  if (created.encryption === encryption) return created;
  await call(created.manager, { method: "POST", path: "/swarm/leave?force=true", timeoutMs: 0 });
  throw invalid(`Skein on ${founder.host.name} is too old to encrypt by default; upgrade it, or use --encryption none`);
}

/** Returns a manager. */
async function applyPlan(
  plan: SetupPlan,
  packages: ReadonlyMap<SurveyedHost, HostPackage>,
  timeoutMs: number,
): Promise<EngineAddress> {
  for (const { host, steps } of plan.hosts) {
    const file = packages.get(host);
    if (file) await installPackage(host, file);
    if (steps.includes("add to group"))
      await host.session.run(
        "add the user to the group docker",
        `usermod -aG docker ${singleQuoted(host.session.user)}`,
      );
  }
  const { id, manager, nodes, workerToken, pendingManagers } = await ensureSwarm(plan);
  const RemoteAddrs = nodes.filter(({ isReachable }) => isReachable).map(({ managerAddress }) => managerAddress);
  const promotions: { nodeId: string; name: string }[] = [];
  for (const planned of plan.hosts) {
    const { name, session } = planned.host;
    if (planned.steps.includes("join")) await enterSwarm(planned, "join", { RemoteAddrs, JoinToken: workerToken });
    const { nodeId } = await readHostEngine(session.engine);
    rememberLogin(id, nodeId, session.login);
    await waitForNode(manager, nodeId, name, timeoutMs);
    if (planned.steps.includes("promote")) promotions.push({ nodeId, name });
  }
  // These come last, so that a host that fails to join does not leave the swarm with two managers.
  for (const { nodeId, name } of promotions) {
    print(`${name}: promoting it to a manager`);
    await updateSpec(manager, `/nodes/${nodeId}`, () => ({ Role: "manager" }));
    await waitForNode(manager, nodeId, name, timeoutMs);
  }
  if (pendingManagers.length > 0) {
    const left = pendingManagers.filter((name) => !plan.hosts.some(({ host }) => host.name === name));
    await setSwarmLabel(manager, PENDING_MANAGERS, left.join(",") || undefined);
  }
  return manager;
}

/** The `ssh://` addresses of the managers whose logins are known. */
function managerAddresses({ swarm, hosts }: SetupPlan): string[] {
  const remembered = (swarm && readLogins()[swarm.id]) ?? {};
  return [
    ...hosts.filter(({ isManager }) => isManager).map(({ host }) => host.session.login),
    swarm && managerLogin(swarm),
    ...(swarm?.nodes.filter(({ isManager }) => isManager).map(({ id }) => remembered[id]) ?? []),
  ].flatMap((login) => (login ? `ssh://${login}` : []));
}

export async function addHosts(logins: readonly string[], flags: AddFlags): Promise<void> {
  using sessions = new HostSessions();
  const parsed = logins.map(parseLogin);
  writeStderr(`Checking ${count(new Set(parsed).size, "host")}.\n`);
  const hosts = await surveyHosts(sessions, parsed);
  const plan = await planSetup(sessions, hosts, await findSwarm(sessions, hosts, flags), flags);
  const addresses = managerAddresses(plan);
  const context = planContext(addresses, flags.contextName);
  const packages = packagesFor(hosts.filter(needsPackage), flags.package);
  writeStdout(`${setupPlanText(plan)}${packagesText(packages)}`);
  if (context) print(`Docker context: ${context.name} (${context.exists ? "exists" : "new"}), for ${context.address}`);
  if (flags.dryRun) return;
  const changing = plan.hosts.filter(({ steps }) => steps.length > 0);
  if (changing.length > 0 && !flags.yes) await confirmChange(`Set up ${count(changing.length, "host")}?`);
  const manager = await applyPlan(plan, packages, flags.timeout).catch((error) => {
    throw new SkeinError("unavailable", messageOf(error), {
      hint: "fix the cause, and repeat the command to continue",
    });
  });
  if (context && !context.exists) createDockerContext(context);
  const check = () => engineRequest(manager, "/skein/v1/doctor") as Promise<DoctorReport>;
  print("Checking the swarm.");
  const report = await (changing.length > 0 ? settledReport(check, systemClock) : check());
  writeStdout(`\n${doctorText(report)}\n`);
  if (reportsError(report)) process.exitCode = exitStatusOf(report);
  const address = context?.address ?? addresses[0];
  if (!address) return;
  await call(targetOf(address, {}), { path: "/version" }).catch((error) =>
    writeStderr(
      `warning: ${messageOf(error)}\nA login that ssh keeps open lacks the group docker; close it with ssh -O exit ${address}\n`,
    ),
  );
  print(`To use the swarm, run: export ${context ? `DOCKER_CONTEXT=${context.name}` : `DOCKER_HOST=${address}`}`);
}
