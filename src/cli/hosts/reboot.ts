/** `skein hosts reboot`: drains, reboots and activates the workers and then the managers, one at a time. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { conflict, messageOf } from "../../base/errors.ts";
import { dict, list, str, struct } from "../../base/go-json.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { count } from "../../base/text.ts";
import { sleep, systemClock } from "../../base/time/clock.ts";
import { REBOOT_SINCE } from "../../swarm/status/host-shutdown.ts";
import type { ServiceActivity } from "../../swarm/status/service-activity.ts";
import { serviceControl } from "../compose/service-control.ts";
import { confirmChange } from "../confirm.ts";
import { filterQuery } from "../deploy/survey.ts";
import { print } from "../follow.ts";
import { drainAndWait, previewDrain } from "../moves.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { table } from "../show/table.ts";
import { refuseProblems, type SurveyedHost, surveyHosts } from "./facts.ts";
import { chooseHosts, hostOfNode, readUnlockKey, restartInTurn } from "./in-turn.ts";
import { unlockScript } from "./install.ts";
import { rememberLogin } from "./logins.ts";
import type { HostsFlags } from "./preflight.ts";
import { outagesOf, type PlacedTask } from "./reboot-plan.ts";
import { type ListedService, listSwarmServices } from "./services.ts";
import { HostSessions } from "./session.ts";
import { type ListedNode, REBOOT_AVAILABILITY, readHostEngine, updateSpec, waitForSuccess } from "./swarm.ts";

const BOOT_ID = "/proc/sys/kernel/random/boot_id";
/** `ufw limit` blocks a client at its sixth connection within 30 s. */
const LOGIN_PAUSE_MS = 6_000;

interface Reboot {
  readonly node: ListedNode;
  readonly host: SurveyedHost;
}

const bootIdOf = ({ session }: SurveyedHost) => session.run("read the boot's ID", `cat ${BOOT_ID}`);
const isHealthy = ({ phase }: ServiceActivity) => phase === "running" || phase === "completed";

async function runningTasks(manager: EngineAddress): Promise<PlacedTask[]> {
  const tasks = await call(manager, { path: `/tasks?${filterQuery({ "desired-state": ["running"] })}` });
  return list(struct({ ServiceID: str, NodeID: str, Status: struct({ State: str }) }))(tasks, "")
    .filter(({ Status }) => Status.State === "running")
    .map(({ ServiceID, NodeID }) => ({ serviceId: ServiceID, nodeId: NodeID }));
}

/** The states of the services that should run. */
async function readActivities(manager: EngineAddress, only?: readonly string[]): Promise<ServiceActivity[]> {
  const activities: ServiceActivity[] = [];
  for (const { name, isJob, isOneOff } of await listSwarmServices(manager))
    if (!isJob && !isOneOff && (only?.includes(name) ?? true))
      activities.push(await serviceControl(manager, {}).read(name));
  return activities.filter(({ stopped }) => !stopped);
}

/** A task that ended with the host is started again, also if its restart condition is none. */
async function waitForServices(manager: EngineAddress, before: readonly ServiceActivity[], timeoutMs: number) {
  let awaited = before.map(({ name }) => name);
  const unstarted = new Set(before.flatMap(({ name, phase }) => (phase === "running" ? name : [])));
  await waitForSuccess("the services", timeoutMs, async () => {
    const unready: ServiceActivity[] = [];
    for (const activity of await readActivities(manager, awaited)) {
      const hasEnded = ["failed", "completed"].includes(activity.phase) && unstarted.delete(activity.name);
      if (hasEnded) await serviceControl(manager, {}).change(activity.name, "start");
      if (hasEnded || !isHealthy(activity)) unready.push(activity);
    }
    awaited = unready.map(({ name }) => name);
    return (
      unready.map(({ name, reason }) => `${name} is not healthy${reason && ` (${reason})`}`).join(", ") || undefined
    );
  });
}

/** A drain would interrupt a backup or a migration. */
async function waitForJobs(manager: EngineAddress, node: ListedNode, timeoutMs: number): Promise<void> {
  let announced = "";
  await waitForSuccess(`the jobs on ${node.name}`, timeoutMs, async () => {
    const jobs = (await listSwarmServices(manager)).filter(({ isJob, isOneOff }) => isJob && !isOneOff);
    const activities = [];
    for (const { name } of jobs) activities.push(await serviceControl(manager, {}).read(name));
    const job = activities.find(({ tasks }) => tasks.some((task) => task.node === node.name))?.name;
    if (job && job !== announced) print(`${node.name}: waiting for the job ${job}`);
    announced = job ?? "";
    return job && `${job} still runs; skein job stop ${job} ends it`;
  });
}

const changeNode = (manager: EngineAddress, { id }: ListedNode, labels: object, Availability?: string) =>
  updateSpec(manager, `/nodes/${id}`, ({ Labels }) => ({
    Labels: { ...dict(str)(Labels, "Labels"), ...labels },
    ...(Availability && { Availability }),
  }));

const availabilityOf = (node: ListedNode) => node.availabilityBeforeReboot ?? node.availability;

const endMaintenance = (manager: EngineAddress, node: ListedNode) =>
  changeNode(manager, node, { [REBOOT_AVAILABILITY]: undefined, [REBOOT_SINCE]: undefined }, availabilityOf(node));

async function rebootMachine({ node, host }: Reboot, unlockKey: string, timeoutMs: number): Promise<void> {
  const before = await bootIdOf(host);
  print(`${node.name}: rebooting`);
  // The connection may end, or hang, before the command has returned. Only a new boot shows that it has worked.
  let refusal = "";
  host.session.run("reboot", "systemctl reboot").catch((error) => {
    refusal ||= messageOf(error);
  });
  await waitForSuccess(`the reboot of ${node.name}`, timeoutMs, async () => {
    await sleep(systemClock, LOGIN_PAUSE_MS);
    await host.session.logInAgain();
    return (await bootIdOf(host)) === before ? `it has not rebooted${refusal && `: ${refusal}`}` : undefined;
  });
  if (unlockKey) await host.session.run("unlock the manager", unlockScript(unlockKey, "/dev/null"));
}

async function showPlan(manager: EngineAddress, reboots: readonly Reboot[], services: readonly ListedService[]) {
  const running = await runningTasks(manager);
  const rows: string[][] = [];
  const moving = new Set<string>();
  for (const { node, host } of reboots) {
    const outages = outagesOf(
      node.id,
      await previewDrain(manager, node.id, node.name, [], undefined),
      services,
      running,
    );
    for (const name of outages.moving) moving.add(name);
    rows.push([
      node.name,
      host.session.login,
      node.isManager ? "manager" : "worker",
      outages.down.join(", ") || "none",
    ]);
  }
  writeStdout(`${table(["HOST", "LOGIN", "ROLE", "SERVICES THAT ARE DOWN MEANWHILE"], rows)}\n`);
  if (moving.size > 0) print(`Down while their only replica moves: ${[...moving].join(", ")}`);
  const unhealthy = (await readActivities(manager)).flatMap((activity) => (isHealthy(activity) ? [] : activity.name));
  if (unhealthy.length > 0) print(`Not healthy now, so no reboot waits for them: ${unhealthy.join(", ")}`);
  print("A host's own address serves no request while it reboots, and its standalone containers stop.");
}

export async function rebootHosts(logins: readonly string[], flags: HostsFlags): Promise<void> {
  using sessions = new HostSessions();
  const { swarm, known, nodes, chosen, hosts, keeper } = await chooseHosts(sessions, logins, flags);
  const reboots = chosen.flatMap((node) => {
    const host = hostOfNode(hosts, node);
    return host ? { node, host } : [];
  });
  for (const { node, host } of reboots)
    if ((await bootIdOf(host)) === readFileIfAny(BOOT_ID)?.trim())
      refuseProblems([
        `this command runs on ${node.name}, and would end with it; run it elsewhere, or list the other hosts`,
      ]);

  // If a manager does not return, another must end its drain.
  const managers = [...new Set([keeper, ...hosts])].filter(({ engine }) => engine?.isManager);
  const spares = nodes.flatMap((node) => (node.isManager && !hostOfNode(managers, node) && known[node.id]) || []);
  if (managers.length < 2) managers.push(...(await surveyHosts(sessions, spares.slice(0, 1)).catch(() => [])));

  writeStdout(`Swarm: ${swarm.id}\n\n`);
  await showPlan(swarm.manager, reboots, await listSwarmServices(swarm.manager));
  if (nodes.filter(({ isManager }) => isManager).length < 3 && reboots.some(({ node }) => node.isManager))
    print("With fewer than three managers, nothing can be changed or rescheduled while one reboots.");
  const interrupted = nodes.filter((node) => node.availabilityBeforeReboot !== undefined);
  for (const { name } of interrupted) print(`An interrupted run has drained ${name}. That is undone first.`);
  const unknown = nodes.filter((node) => !hostOfNode(hosts, node) && !known[node.id]).map(({ name }) => name);
  if (unknown.length > 0) print(`No login is known for ${unknown.join(", ")}; run skein hosts reboot USER@HOST…`);
  if (flags.dryRun) return;
  if (!flags.yes) await confirmChange(`Reboot ${count(reboots.length, "host")} in this order?`);
  for (const { node, host } of reboots) rememberLogin(swarm.id, node.id, host.session.login);

  const unlockKey = await readUnlockKey(swarm);
  const timeoutMs = flags.timeout;
  for (const node of interrupted) await endMaintenance(swarm.manager, node);
  if (interrupted.length > 0)
    await waitForServices(swarm.manager, await readActivities(swarm.manager), timeoutMs).catch((error) =>
      writeStderr(`warning: ${messageOf(error)}\n`),
    );
  const healthy = (await readActivities(swarm.manager)).filter(isHealthy);
  const managerFor = ({ node, host }: Reboot) =>
    managers.find((other) => other !== host)?.session.engine ??
    (swarm.managerId === node.id ? host.session.engine : swarm.manager);

  async function restart(reboot: Reboot, returned: () => Promise<void>): Promise<void> {
    const { node } = reboot;
    const manager = managerFor(reboot);
    const availability = availabilityOf(node);
    await waitForJobs(manager, node, timeoutMs);
    const since = new Date((await readHostEngine(manager)).time).toISOString();
    await changeNode(manager, node, { [REBOOT_AVAILABILITY]: availability, [REBOOT_SINCE]: since });
    try {
      print(`${node.name}: moving and stopping its tasks`);
      const { drained, outcome } = await drainAndWait(manager, node.id, undefined, {});
      if (!drained || outcome !== "succeeded")
        throw conflict(`the drain of ${node.name} failed, so it was not rebooted`);
      await rebootMachine(reboot, node.isManager ? unlockKey : "", timeoutMs);
      await returned();
      await changeNode(manager, node, {}, availability);
      await waitForServices(manager, healthy, timeoutMs);
    } catch (error) {
      // The alerts resume, and a host that returns late gets its databases back.
      await endMaintenance(manager, node).catch(() =>
        writeStderr(
          `warning: ${node.name} is still drained; run docker node update --availability ${availability} ${node.name}\n`,
        ),
      );
      throw error;
    }
    await endMaintenance(manager, node);
    print(`${node.name}: the services are healthy`);
  }

  const advice = (rest: readonly Reboot[]) =>
    `run: skein hosts reboot ${rest.map(({ host }) => host.session.login).join(" ")}`;
  await restartInTurn(reboots, { swarm, timeoutMs, manager: managerFor, restart, advice });
  print(
    `Rebooted ${count(reboots.length, "host")}.${nodes.length > 1 ? " skein rebalance spreads the tasks again." : ""}`,
  );
}
