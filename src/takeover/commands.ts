/**
 * Implements the subcommands of `skein takeover`, which ask the user before they change anything. The journal records
 * how far a conversion has got, and so what is left to do.
 */
import { createHash } from "node:crypto";
import { statSync } from "node:fs";
import { join } from "node:path";
import { conflict, forbidden, invalid, SkeinError } from "../base/errors.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { formatSize } from "../base/size.ts";
import { providesDockerUnits } from "../daemon/docker-units.ts";
import { hideFromDockerPaths, isInSharedDirectory, showAtDockerPaths } from "../engine/former-docker-root.ts";
import { disableCoreDumps } from "../kernel/process/core-dump.ts";
import { layerSize } from "../runtime/layer-size.ts";
import { swarmDir } from "./common-steps.ts";
import { dockerControl, type EngineControl, skeinControl } from "./engines/control.ts";
import {
  type DockerInstallation,
  findDocker,
  findSkein,
  hasSystemd,
  type SkeinInstallation,
} from "./engines/discovery.ts";
import { planFinish } from "./finish.ts";
import { layerStore } from "./host/docker-root.ts";
import { copyImagesToSkein } from "./host/images.ts";
import { withRuntime } from "./host/skein-state.ts";
import { olderClient } from "./host-findings.ts";
import { takeInventory } from "./inventory.ts";
import {
  type Conversion,
  journalPath,
  lockTakeover,
  newJournal,
  readJournal,
  type TakeoverJournal,
  takeoverDir,
  writeImageIds,
  writeJournal,
} from "./journal.ts";
import type { TakeoverOutput } from "./output.ts";
import { checkReturn, checkTakeover, type TakeoverPreflight, type TakeoverReport } from "./preflight.ts";
import { dockerSetting, dockerSettings } from "./settings.ts";
import { convert, type TakeoverContext, undoConversion } from "./steps.ts";
import { type AcceptedFindings, requireConsent } from "./consent.ts";
import { swarmTakeover } from "./swarm/index.ts";
import { archiveJournal, toDocker } from "./to-docker.ts";
import { toSkein } from "./to-skein.ts";
import { provideUnits, withdrawUnits } from "./units.ts";

export interface TakeoverUser extends TakeoverOutput {
  show(report: TakeoverReport): void;
  /** Throws unless the user agrees. */
  confirm(question: string): Promise<void>;
  unlockKey(): Promise<string>;
}

export interface TakeoverRequest {
  /** The path of Docker's socket. */
  readonly socket: string;
  readonly skeindFlags: readonly string[];
  readonly accept: AcceptedFindings;
  /** Set by `skein takeover units --remove`, after which Skein stops providing docker.service. */
  readonly remove?: boolean;
  readonly user: TakeoverUser;
}

function skeinOf({ skeindFlags }: TakeoverRequest): SkeinInstallation {
  if (process.getuid?.() !== 0)
    throw new SkeinError("forbidden", "skein takeover must run as root", { hint: "use sudo" });
  disableCoreDumps();
  // Use skeind's umask, so that the permissions of directories that containers use do not depend on the user's shell.
  process.umask(0o022);
  process.env.PATH = `${process.env.PATH}:/usr/sbin:/sbin`;
  return findSkein(skeindFlags);
}

const enginesOf = (skein: SkeinInstallation, docker: DockerInstallation, conversion?: Conversion) => ({
  skein: skeinControl(skein, conversion?.hasDockerUnits),
  docker: dockerControl(docker, join(takeoverDir(skein.dataRoot), "dockerd.log")),
});

/** Returns the takeover's journal, or undefined if there is none or `skein takeover back` has finished. */
function journalOf(skein: SkeinInstallation): TakeoverJournal | undefined {
  const journal = readJournal(skein.dataRoot);
  return journal?.back?.finished ? undefined : journal;
}

const unfinishedOf = (journal: TakeoverJournal | undefined): Conversion | undefined =>
  journal?.back ?? (journal?.run.finished ? undefined : journal?.run);

async function keyFor(engine: EngineControl, user: TakeoverUser): Promise<string | undefined> {
  const read = engine.name === "Docker" ? swarmTakeover.dockerMembership : swarmTakeover.skeinMembership;
  return read(swarmDir(engine))?.locked ? await user.unlockKey() : undefined;
}

/** Hashes the unlock key for the journal. The key is 32 random bytes, so its hash reveals nothing. */
const hashOf = (key: string | undefined): string =>
  key === undefined ? "" : createHash("sha256").update(`skein takeover ${key}`).digest("hex");

async function surveyDocker(skein: SkeinInstallation, { socket, user }: TakeoverRequest) {
  const docker = await findDocker(socket);
  const engines = enginesOf(skein, docker);
  const unlockKey = await keyFor(engines.docker, user);
  return { docker, unlockKey, ...(await checkTakeover(skein, docker, engines, unlockKey)) };
}

async function surveySkein(skein: SkeinInstallation, journal: TakeoverJournal, { user }: TakeoverRequest) {
  const engines = enginesOf(skein, journal.docker);
  const fromDisk = !engines.skein.isRunning();
  if (!fromDisk && !(await engines.skein.client.ping())) {
    throw new SkeinError("unavailable", "skeind runs, but does not respond", {
      hint: "wait until it has started, or stop it and repeat the command, which then reads its files",
    });
  }
  const unlockKey = await keyFor(engines.skein, user);
  return { unlockKey, fromDisk, ...(await checkReturn(skein, journal, engines, unlockKey, fromDisk)) };
}

function refuseUnfinished(journal: TakeoverJournal | undefined): void {
  const conversion = unfinishedOf(journal);
  if (!conversion) return;
  const [same, other] = journal?.back ? ["back", "run"] : ["run", "back"];
  const undo = conversion.committed ? "" : `, or undo it with skein takeover ${other}`;
  throw new SkeinError("conflict", `skein takeover ${same} has not finished on this host`, {
    hint: conversion.undoing ? `finish undoing it with skein takeover ${other}` : `repeat it to continue${undo}`,
  });
}

/** Checks whether this host can be converted to Skein or, if it already has been, back to Docker. */
export async function check(request: TakeoverRequest): Promise<TakeoverReport> {
  const skein = skeinOf(request);
  const journal = journalOf(skein);
  refuseUnfinished(journal);
  return (await (journal ? surveySkein(skein, journal, request) : surveyDocker(skein, request))).report;
}

export async function prepare(request: TakeoverRequest): Promise<void> {
  const skein = skeinOf(request);
  refuseUnfinished(journalOf(skein));
  const docker = await findDocker(request.socket);
  if (docker.root === skein.dataRoot) throw conflict(`${docker.root} is Docker's; give skeind another data-root`);
  using _lock = lockTakeover(skein.dataRoot);
  const { client } = enginesOf(skein, docker).docker;
  const used = (await takeInventory(client)).containers.map(({ Image }) => Image);
  const copied = await withRuntime(skein.config(), ({ images }) =>
    copyImagesToSkein(client, used, images, skein.dataRoot, request.user),
  );
  request.user.say(`Skein has all of Docker's images; ${copied} were new.`);
}

/** Shows the report and returns the new conversion. Throws if there are obstacles, or the user declines. */
async function agree(
  { report, inventory }: TakeoverPreflight,
  unlockKey: string | undefined,
  request: TakeoverRequest,
): Promise<Conversion> {
  request.user.show(report);
  if (report.findings.some(({ verdict }) => verdict === "refuse"))
    throw forbidden(`this host cannot be converted; ${report.from} is unchanged`);
  requireConsent(report.findings, request.accept, report.from);
  await request.user.confirm(`Containers on this host restart once. Replace ${report.from} with ${report.to}?`);
  return {
    stamp: new Date().toISOString().replace(/[-:]/g, ""),
    done: [],
    committed: false,
    undoing: false,
    finished: false,
    info: inventory.info,
    inSwarm: report.role !== "standalone",
    keyHash: hashOf(unlockKey),
    containers: [],
    networks: [...inventory.networks],
    volumes: inventory.volumes.filter(({ Driver }) => Driver === "local"),
    pluginVolumes: [],
    plugins: [],
    held: [],
    strays: [],
    fromDisk: false,
    units: [],
    hasDockerUnits: hasSystemd() && (report.to === "Skein" || providesDockerUnits()),
    fingerprints: {},
    images: {},
    summary: { readyNodes: [], tasks: [] },
  };
}

/** Continues the journal's conversion if it goes in the requested direction, and undoes it otherwise. */
async function proceed(
  command: "run" | "back",
  skein: SkeinInstallation,
  journal: TakeoverJournal,
  unlockKey: string | undefined,
  user: TakeoverUser,
): Promise<void> {
  const save = () => writeJournal(skein.dataRoot, journal);
  const conversion = journal.back ?? journal.run;
  const engines = enginesOf(skein, journal.docker, conversion);
  const ctx: TakeoverContext = { installation: skein, ...engines, journal, conversion, unlockKey, out: user, save };
  const plan = journal.back ? toDocker(ctx) : toSkein(ctx);
  if (conversion.undoing || (command === "back") !== (journal.back !== undefined)) {
    await undoConversion(ctx, plan);
    user.say(`The conversion was undone. This host runs ${conversion === journal.run ? "Docker" : "Skein"}.`);
    return;
  }
  save();
  await convert(ctx, plan, `skein takeover ${command}`);
  if (journal.back) archiveJournal(skein.dataRoot, journal.back.stamp);
}

async function resume(command: "run" | "back", skein: SkeinInstallation, user: TakeoverUser): Promise<void> {
  using _lock = lockTakeover(skein.dataRoot);
  const journal = journalOf(skein);
  const conversion = unfinishedOf(journal);
  if (!journal || !conversion) throw conflict("another skein takeover command has just finished; repeat this one");
  const interrupted = journal.back ? "back" : "run";
  if (command !== interrupted && conversion.committed) refuseUnfinished(journal);
  const unlockKey = conversion.keyHash ? await user.unlockKey() : undefined;
  if (hashOf(unlockKey) !== conversion.keyHash) throw invalid("this is not the swarm's unlock key");
  const isUndo = conversion.undoing || command !== interrupted;
  await user.confirm(`skein takeover ${interrupted} has not finished. ${isUndo ? "Undo" : "Continue"} it?`);
  await proceed(command, skein, journal, unlockKey, user);
  if (command === interrupted && isUndo) user.problem(`repeat skein takeover ${command} to start again`);
}

export async function run(request: TakeoverRequest): Promise<void> {
  const skein = skeinOf(request);
  const known = journalOf(skein);
  if (unfinishedOf(known)) return await resume("run", skein, request.user);
  if (known) return request.user.say("This host already runs Skein.");
  const survey = await surveyDocker(skein, request);
  const conversion = await agree(survey, survey.unlockKey, request);
  using _lock = lockTakeover(skein.dataRoot);
  if (journalOf(skein)) throw conflict("another skein takeover command has run meanwhile; repeat this one");
  const { docker, settings, dropIn } = survey;
  const dockerRunDir = dockerSetting(dockerSettings(docker), "run-dir") || "/run/docker";
  const journal = newJournal({ docker, dockerRunDir, dropIn, settings: settings.change, run: conversion });
  await proceed("run", skein, journal, survey.unlockKey, request.user);
}

export async function back(request: TakeoverRequest): Promise<void> {
  const skein = skeinOf(request);
  const journal = journalOf(skein);
  if (unfinishedOf(journal)) return await resume("back", skein, request.user);
  if (!journal) {
    const docker = await findDocker(request.socket).catch(() => undefined);
    if (docker) return request.user.say("This host already runs Docker.");
    throw new SkeinError("notFound", `${skein.dataRoot} has no record of a takeover`, {
      hint: "only a host that skein takeover run has converted can go back",
    });
  }
  using _lock = lockTakeover(skein.dataRoot);
  const survey = await surveySkein(skein, journal, request);
  journal.back = { ...(await agree(survey, survey.unlockKey, request)), fromDisk: survey.fromDisk };
  await proceed("back", skein, journal, survey.unlockKey, request.user);
}

/** Makes a running Skein provide docker.service and read daemon.json. With `--remove`, it withdraws the units. */
export async function units(request: TakeoverRequest): Promise<void> {
  if (!hasSystemd()) throw invalid("this host does not run systemd");
  const skein = skeinOf(request);
  using _lock = lockTakeover(skein.dataRoot);
  const journal = journalOf(skein);
  refuseUnfinished(journal);
  await (request.remove ? withdrawUnits(skein, request.user) : provideUnits(skein, journal, request.user));
}

/** Removes Docker's files that the takeover has made obsolete. */
export async function finish(request: TakeoverRequest): Promise<void> {
  const { user } = request;
  const skein = skeinOf(request);
  const { dataRoot } = skein;
  const journal = journalOf(skein);
  refuseUnfinished(journal);
  if (!journal) throw new SkeinError("notFound", `${dataRoot} has no record of a takeover; nothing was removed`);
  using _lock = lockTakeover(dataRoot);
  const engines = enginesOf(skein, journal.docker);
  if (engines.docker.isRunning()) throw conflict("dockerd is running; stop it");
  if (!engines.skein.isRunning()) throw new SkeinError("unavailable", "skeind is not running", { hint: "start it" });
  const inventory = await takeInventory(engines.skein.client);
  /**
   * Runs `work` without the mounts of Skein's directories that hide Docker's own. They are restored immediately, so
   * that backup jobs still find the volumes while the command waits for confirmation.
   */
  const uncovered = async <T>(work: () => Promise<T> | T): Promise<T> => {
    hideFromDockerPaths(dataRoot, journal.docker.root);
    try {
      return await work();
    } finally {
      for (const problem of showAtDockerPaths(dataRoot)) user.problem(problem);
    }
  };
  const { obsolete, kept } = await uncovered(() =>
    planFinish(dataRoot, journal, inventory, statSync(journalPath(dataRoot)).mtimeMs),
  );
  const isCovered = (path: string) => isInSharedDirectory(path, journal.docker.root);
  const covered = obsolete.filter(isCovered);
  const others = obsolete.filter((path) => !isCovered(path));
  const list = async (paths: readonly string[]) => {
    for (const path of paths) user.say(`remove  ${path} (${formatSize(await layerSize(path))})`);
  };
  await uncovered(() => list(covered));
  await list(others);
  for (const { path, reason } of kept) user.say(`keep    ${path}: ${reason}`);
  for (const { object, problem, remedy } of olderClient()) user.say(`${object}: ${problem}; ${remedy}`);
  const imported = skein.config().fromDocker;
  if (imported?.taken.length) user.say(`keep    ${imported.path}: Skein reads its settings`);
  if (skein.isUnit && !providesDockerUnits())
    user.say(
      "Removing Docker's packages would stop the units that require docker.service: run skein takeover units first.",
    );
  if (obsolete.length === 0) return user.say("Nothing is left to remove.");
  await user.confirm("Going back would then have to copy all images and create all containers. Remove these files?");
  // Docker's images are about to be deleted, so forget their IDs: a return must copy every image.
  if (layerStore(journal.run.info).some((name) => others.includes(join(journal.docker.root, name))))
    writeImageIds(dataRoot, {});
  await uncovered(() => covered.map(removeTree));
  for (const path of others) removeTree(path);
  user.say(`Removed ${obsolete.length} paths.`);
}
