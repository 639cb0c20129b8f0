/** The steps of `skein deploy`. Nothing in the swarm changes before the plan is accepted. */
import { type EngineAddress, formatAddress } from "../../base/engine-client.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { int, list, str, struct } from "../../base/go-json.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { isPlanCurrent, planStack, recordStack } from "../../base/stacks/plan.ts";
import { loadStack, type RunningStack } from "../../base/stacks/running.ts";
import type { CliHandler } from "../../base/stacks/endpoint.ts";
import type { PlanView } from "../../diagnostics/inspect/types.ts";
import type { NamedVerdict } from "../../diagnostics/rows/types.ts";
import { keepImagesOnTwoNodes } from "../image-replicas.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { readVerdicts, type WaitFlags } from "../wait.ts";
import { CommandLock, planAgain } from "../releases/command-lock.ts";
import { applyDeploy } from "./apply.ts";
import { DockerClients } from "./clients.ts";
import { type ComposeFlags, inspectClientFile, type LoadedProject, loadProject } from "./compose.ts";
import { printProjectDomains } from "./domains.ts";
import { beginPageCheck } from "./first-pages.ts";
import { ProjectImages } from "./images.ts";
import { findJobWriters } from "./job-writers.ts";
import { describeServiceImage, findManagerImage } from "./manager-images.ts";
import { servicesReplacedAnyway } from "./new-defaults.ts";
import { checkOverridePorts } from "./override-ports.ts";
import { addressLine, asText, type DeployPlan, planHasChanges, planLines } from "./plan.ts";
import { chosenNodeDirectory, type PathFlags, type PathPlan, planProjectPaths } from "./project-paths.ts";
import { addToProjectRecord } from "./project-record.ts";
import { checkPullFlag, type ImageFlags } from "./pull-policy.ts";
import { repositoryLabels, repositoryProblem } from "./repository.ts";
import { resumeAfterJobs } from "./resume.ts";
import { runStackCli } from "./stack-cli.ts";
import { servicesToStart } from "./stopped.ts";
import { filterQuery, readDecoded, surveySwarm, unknownSwarm } from "./survey.ts";
import { checkComposeRemains, findConflicts } from "./translate/conflicts.ts";
import type { StackDraft } from "./translate/draft.ts";
import { DeployFindings } from "./translate/findings.ts";
import {
  deployedService,
  deployedSpec,
  type ServiceImage,
  type SwarmSurvey,
  surveyedNodeName,
  swarmServiceName,
} from "./translate/inputs.ts";
import { EXTENSION_KEY, renderStackFile } from "./translate/stack-file.ts";
import { translateProject } from "./translate/translate.ts";
import { checkVariables, variableLabels } from "./variables.ts";
import { readWrittenPaths } from "./written-paths.ts";

export interface DeployFlags extends ComposeFlags, ImageFlags, PathFlags, WaitFlags {
  readonly ignore?: readonly string[];
  readonly prune?: boolean;
  readonly print?: boolean;
  readonly switchEnvFile?: boolean;
  readonly yes?: boolean;
}

interface DeploySession {
  readonly target: EngineAddress;
  readonly flags: DeployFlags;
  readonly clients: DockerClients;
  readonly loaded: LoadedProject;
  readonly findings: DeployFindings;
  readonly writtenPaths: ReadonlyMap<string, string>;
}

const FIRST_DEPLOY_HINT = `
docker compose no longer controls this project: its stop and down would do nothing. Use skein compose run, stop,
start and restart. "Daily commands" in the manual's deploy.md lists the other equivalents, and the way back.
`;

type PlanningSession = DeploySession & { readonly paths: PathPlan };

export async function deployProject(target: EngineAddress, flags: DeployFlags): Promise<void> {
  // An empty name most likely comes from an unset shell variable, and Compose's default name could be another stack.
  if (flags.projectName === "") throw invalid("the project's name is empty");
  while ((await attemptDeploy(target, flags)) === "outdated") planAgain(flags, "deploy");
}

/** Returns "outdated" if the stack has changed since the plan was made. */
async function attemptDeploy(target: EngineAddress, flags: DeployFlags) {
  const findings = new DeployFindings(flags.ignore);
  using clients = new DockerClients(target);
  await clients.require("the docker command");
  await clients.require("Docker Compose");
  const loaded = await loadProject(clients, flags, findings);
  const writtenPaths = await readWrittenPaths(loaded, clients.scratch);
  const session = { target, flags, clients, findings, loaded, writtenPaths };
  if (flags.print) return await printTranslation(session);

  const { name } = session.loaded.project;
  checkPullFlag(flags, loaded.project);
  await using lock = new CommandLock(target, name, "deploy", clients);
  if (!flags.dryRun) await lock.awaitTurn();
  // The stack is read first, so that any change that the survey might see makes the plan outdated.
  const running = await loadStack(target, name);
  const swarm = await surveySwarm(target, loaded.project, findings, loaded.directory);
  const otherRepository = await repositoryProblem(loaded, swarm.record);
  // The other findings would compare this project with the other one.
  if (otherRepository) throw invalid(`nothing was deployed: ${otherRepository}`);
  const prunable = await prunableServices(session, swarm);
  const removed = flags.prune ? prunable : [];
  // A first translation without the images finds most problems before the slow steps.
  const outline = translate(session, swarm, new Map());
  findConflicts(outline, removed, flags.prune ? [] : prunable);
  const switched = checkVariables(loaded, outline);
  await checkOverridePorts(loaded, outline);
  const paths = await planProjectPaths(target, outline, flags);
  // Unless the deploy ends here anyway, Compose keeps serving during the builds and pulls, which are slow and may fail.
  if (findings.problems.size > 0) checkComposeRemains(outline);
  findings.throwProblems();

  await using images = new ProjectImages(target, clients, flags, outline);
  const draft = translate(session, swarm, await images.choose(session.loaded));
  checkComposeRemains(draft);
  findings.throwProblems();

  const { stack, plan } = await planWithNewDefaults({ ...session, paths }, draft, running, removed);
  const hasChanges = planHasChanges(plan);
  if (switched && hasChanges && !flags.switchEnvFile) throw invalid(`nothing was deployed: ${switched}`);
  showPlan(session, plan, running);
  if (!hasChanges) writeStdout("Nothing needs to change.\n");
  if (flags.dryRun) return;
  if (hasChanges) {
    if (!flags.yes) await lock.confirm(`Deploy ${name}?`);
    if (!(await isPlanCurrent(target, plan))) return "outdated";
  }
  const checkPages = await beginPageCheck(target, name, plan.comparison.services, lock, flags.timeout);
  await images.setTags();
  await applyDeploy({ target, flags, lock, stack, plan, paths });
  await addToProjectRecord(target, stack, {
    ...variableLabels(loaded, stack),
    ...(await repositoryLabels(loaded.directory)),
  });

  const services = plan.comparison.services.map((service) => service.name);
  const resumeWriters = () =>
    Promise.all(
      (plan.jobWriters ?? []).map((writer) =>
        resumeAfterJobs(target, stack.project, writer, flags.timeout, lock.signal),
      ),
    );
  const isReady = await lock.awaitRelease(flags, services, resumeWriters, checkPages);
  await keepImagesOnTwoNodes(target, name);
  if (!isReady) return;
  await images.builds.removeUnusedTags(name);
  const publishing = plan.comparison.services.filter(
    ({ after }) => deployedSpec(after, "").EndpointSpec.Ports.length > 0,
  );
  for (const service of publishing) await printAddresses(target, service.name, swarm);
  await printProjectDomains(target, stack);
  if (running.services.length === 0 && swarm.containers.length > 0) writeStdout(FIRST_DEPLOY_HINT);
}

function translate(session: DeploySession, swarm: SwarmSurvey, images: Map<string, ServiceImage>) {
  const { target, flags, loaded, findings, writtenPaths } = session;
  const isRemote = target.kind !== "unix" || swarm.lacksClientFiles === true;
  const paths = { isRemote, writtenPaths, ...chosenNodeDirectory(flags, isRemote) };
  return translateProject({ ...loaded, ...paths, swarm, images, fileAt: inspectClientFile }, findings);
}

/** Prints the stack file for `--print`. It neither builds nor pulls images, and works without a swarm. */
async function printTranslation(session: DeploySession): Promise<void> {
  const { target, loaded, findings } = session;
  const swarm = await surveySwarm(target, loaded.project, findings, loaded.directory).catch((error) => {
    findings.note("swarm", `${messageOf(error)}; this is the file for a first deploy, with a placeholder as its node`);
    return unknownSwarm;
  });
  const images = new Map<string, ServiceImage>();
  for (const service of translate(session, swarm, images).services) {
    const { name, place, image, extension, swap, networksWithoutAlias } = service;
    const found = swarm === unknownSwarm ? undefined : await findManagerImage(target, image.reference);
    images.set(name, describeServiceImage(image.reference, image.isBuilt, found));
    if (!found) findings.note(place, "its image was not read, so the image's volumes and health check are left out");
    if (Object.keys(extension).length > 0)
      findings.note(place, `docker stack deploy would ignore its ${EXTENSION_KEY}`);
    if (Object.keys(swap).length > 0) findings.note(place, "a stack file cannot express its settings for swap");
    if (networksWithoutAlias.length > 0) findings.note(place, "a stack file cannot express use_service_name_alias");
  }
  const stack = translate(session, swarm, images);
  findings.throwProblems();
  for (const path of stack.inlineFiles.keys())
    findings.note(path, "only skein deploy writes this file, with the content that the project specifies");
  writeStderr(asText(findings.notes));
  writeStdout(renderStackFile(stack));
}

/** The stack's services that `--prune` removes. As in Compose, one whose profile is not enabled still belongs to the project. */
async function prunableServices({ loaded, flags }: DeploySession, swarm: SwarmSurvey) {
  const { project } = loaded;
  const deployed = swarm.services.flatMap(({ Spec }) => (Spec.Labels[STACK_LABEL] === project.name ? Spec.Name : []));
  const except = (keys: readonly string[]) =>
    deployed.filter((name) => !keys.some((key) => swarmServiceName(project, key) === name));
  const notEnabled = except(Object.keys(project.services));
  if (notEnabled.length === 0) return [];
  const keys = await loaded.compose(["--profile=*", "config", "--services"]).catch((error) => {
    // An error in another profile must not stop a deploy that removes nothing.
    if (flags.prune) throw error;
    return undefined;
  });
  return keys === undefined ? notEnabled : except(keys.split("\n"));
}

/** Plans the deploy, and plans it again if services that it replaces anyway gain defaults that they lack. */
async function planWithNewDefaults(
  session: PlanningSession,
  draft: StackDraft,
  running: RunningStack,
  removed: readonly string[],
) {
  const verdicts = running.services.length > 0 ? await readVerdicts(session.target, running.name) : [];
  const plan = await makePlan(session, draft, running, removed, verdicts);
  const stack = translateProject(
    { ...draft, replacedAnyway: servicesReplacedAnyway(plan, verdicts) },
    session.findings,
  );
  session.findings.throwProblems();
  const isSame = renderStackFile(stack) === renderStackFile(draft);
  return { stack, plan: isSame ? plan : await makePlan(session, stack, running, removed, verdicts) };
}

async function makePlan(
  { target, clients, flags, paths }: PlanningSession,
  stack: StackDraft,
  running: RunningStack,
  removed: readonly string[],
  verdicts: readonly NamedVerdict[],
): Promise<DeployPlan> {
  const { swarm } = stack;
  const started = servicesToStart(stack, verdicts);
  const forced = [...started, ...paths.restarts];
  const runCli = (engine: CliHandler) => runStackCli(clients, stack, forced, engine, flags);
  const planned = await planStack<PlanView>(target, await recordStack(target, running, runCli, removed));
  const { comparison } = planned;
  const plan: DeployPlan = {
    ...planned,
    swarm,
    networks: running.networks,
    started,
    resumed: comparison.services.flatMap(({ name }) =>
      verdicts.some((own) => own.name === name && own.stopped) ? name : [],
    ),
    paths,
    failed: verdicts.filter(({ state }) => state === "failed").map(({ name }) => name),
    completing: verdicts.filter(({ cause }) => cause === "completing").map(({ name }) => name),
  };
  return { ...plan, jobWriters: findJobWriters(stack, plan) };
}

function showPlan({ target, loaded, findings }: DeploySession, plan: DeployPlan, running: RunningStack): void {
  const { swarm, comparison } = plan;
  const notes = [...findings.notes, ...comparison.warnings].map((note) => `  ${note}`);
  writeStdout(
    asText([
      `Stack: ${running.name}`,
      `Swarm: ${swarm.swarmId}, through ${surveyedNodeName(swarm, swarm.nodeId)} (${formatAddress(target)})`,
      `Files: ${loaded.files.join(", ")}${loaded.mayReadOthers ? ", and any others that these refer to" : ""}`,
      ...(plan.paths?.heading ?? []),
      "",
      ...planLines(plan),
      ...(notes.length > 0 ? ["", "Notes:", ...notes] : []),
      "",
    ]),
  );
}

const hostPort = struct({ Protocol: str, PublishedPort: int, TargetPort: int, PublishMode: str });
const taskPorts = struct({ NodeID: str, Status: struct({ PortStatus: struct({ Ports: list(hostPort) }) }) });

async function printAddresses(target: EngineAddress, name: string, swarm: SwarmSurvey): Promise<void> {
  const service = await readDecoded(target, `/services/${name}`, deployedService);
  const filters = filterQuery({ service: [service.ID], "desired-state": ["running"] });
  const tasks =
    service.Endpoint.Ports.length > 0 ? await readDecoded(target, `/tasks?${filters}`, list(taskPorts)) : [];
  if (tasks.length === 0) return;
  const meshPorts = service.Endpoint.Ports.filter(({ PublishMode }) => PublishMode !== "host");
  const hostLines = tasks.flatMap(({ NodeID, Status }) =>
    Status.PortStatus.Ports.map((port) => addressLine(service, port, NodeID, swarm)),
  );
  writeStdout(
    asText(new Set([...meshPorts.map((port) => addressLine(service, port, swarm.nodeId, swarm)), ...hostLines])),
  );
}
