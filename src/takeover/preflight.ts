/** The checks before a conversion in either direction. They change nothing. */
import { existsSync, statfsSync, statSync } from "node:fs";
import { join } from "node:path";
import { int, struct } from "../base/go-json.ts";
import { missingFeature } from "../kernel/feature.ts";
import { layerSize } from "../runtime/layer-size.ts";
import { accountForDocker, accountForObjects, accountForSkein, bindsOf } from "./accounting.ts";
import { abandonedTasks } from "./abandoned-tasks.ts";
import { copyRemedy, dataRootFindings } from "./data-root.ts";
import type { EngineClient } from "./engines/client.ts";
import type { EngineControl } from "./engines/control.ts";
import { dependentFindings, readDependents } from "./engines/dependents.ts";
import type { DockerInstallation, SkeinInstallation } from "./engines/discovery.ts";
import { planUnit, readUnitFacts } from "./engines/unit.ts";
import { commonFindings, returnFindings, takeoverFindings } from "./findings.ts";
import { mountOf } from "./host/files.ts";
import { listedOf } from "./host/images.ts";
import { dockerLayers, type LayerLocator, logFiles, skeinLayers } from "./host/layers.ts";
import { movablePlugins, pluginsOf } from "./host/plugins.ts";
import { pluginFindings } from "./plugin-findings.ts";
import { realPath } from "../base/storage/file.ts";
import { formatSize } from "../base/size.ts";
import { mountPointsIn } from "../kernel/mounts/mount.ts";
import { withRuntime } from "./host/skein-state.ts";
import { storedInventory } from "./host/stored-objects.ts";
import { type EngineRoot, isVolume, straysOf, volumeHasFiles, volumesOf } from "./host/volumes.ts";
import { encryptionFindings, localDataOf, stateFindings, takeoverHostFindings } from "./host-findings.ts";
import { type Inventory, type InventoryImage, inspectedName, listImages, takeInventory } from "./inventory.ts";
import { readImageIds, type TakeoverJournal } from "./journal.ts";
import { listServices, rehearseDevices, rehearseImages, rehearseServiceMounts, rehearseStarts } from "./rehearsal.ts";
import { changedSettings, dockerSettings, planSettings, type SettingsPlan } from "./settings.ts";
import { refuse, warn } from "./swarm/findings.ts";
import { swarmTakeover } from "./swarm/index.ts";
import type { SwarmMembership, TakeoverFinding } from "./swarm/types.ts";
import { unknownFieldFindings } from "./unknown-fields.ts";

/** Skein stops unpacking images when less than this is free. */
const RESERVE = 512 * 2 ** 20;

/** The result of a check, and the JSON that `skein takeover check --json` prints. */
export interface TakeoverReport {
  readonly from: EngineControl["name"];
  readonly to: EngineControl["name"];
  readonly version: string;
  readonly role: SwarmMembership["role"] | "standalone";
  readonly counts: Readonly<Record<"images" | "containers" | "networks" | "volumes", number>>;
  /** Bytes, on the file system of `path`. */
  readonly space: { readonly path: string; readonly needed: number; readonly available: number };
  readonly volumes: "moved" | "copied";
  /** The keys of Docker's settings that carry over. */
  readonly settings: readonly string[];
  readonly restarts: { readonly containers: readonly string[]; readonly tasks: readonly string[] };
  readonly findings: readonly TakeoverFinding[];
}

export interface TakeoverPreflight {
  readonly report: TakeoverReport;
  readonly inventory: Inventory;
}

interface Survey {
  readonly source: EngineControl;
  readonly target: EngineRoot;
  readonly inventory: Inventory;
  readonly layers: LayerLocator;
  readonly images: readonly InventoryImage[];
  /** The size of all images, which share layers; 0 if it is unknown. */
  readonly storedSize: () => Promise<number>;
  /** Ids of the source's images that the target has. */
  readonly copied: readonly string[];
  readonly membership: SwarmMembership | undefined;
  readonly findings: readonly TakeoverFinding[];
}

/** API 1.52 has replaced `LayersSize` with `ImageUsage`. */
const diskUsage = struct({ ImageUsage: struct({ TotalSize: int }), LayersSize: int });

const imagesAt = async (client: EngineClient): Promise<Pick<Survey, "images" | "storedSize">> => ({
  images: await listImages(client),
  async storedSize() {
    const { ImageUsage, LayersSize } = await client.get("/system/df?type=image", diskUsage);
    return ImageUsage.TotalSize || LayersSize;
  },
});

async function reportOf(survey: Survey): Promise<Omit<TakeoverReport, "settings">> {
  const { source, target, inventory, images } = survey;
  const { containers, tasks, volumes, networks, info } = inventory;
  const copied = new Set(survey.copied);
  // Images share layers, so their sizes add up to more than the store holds.
  const listed = images.reduce((sum, { Id, Size }) => sum + (copied.has(Id) ? 0 : Size), 0);
  const stored = listed && (await survey.storedSize());
  // Each layer needs space twice: as an archive and unpacked.
  let needed = 2 * Math.min(listed, stored || listed);
  for (const container of containers) {
    const layer = await survey.layers(container);
    const logs = join(source.root, "containers", container.Id);
    needed += layer ? await layerSize(layer) : 0;
    for (const name of logFiles(logs, container.Id))
      needed += statSync(join(logs, name), { throwIfNoEntry: false })?.size ?? 0;
  }
  const isCopy = mountOf(volumesOf(source)) !== mountOf(volumesOf(target));
  const plain = volumes.filter(
    (volume) => volume.Driver === "local" && volumeHasFiles(volume) && isVolume(source, volume.Name),
  );
  for (const name of isCopy ? [...plain.map(({ Name }) => Name), ...straysOf(source)] : []) {
    needed += await layerSize(join(volumesOf(source), name));
  }
  // What a plugin has mounted is not copied, and must not be walked.
  for (const id of mountOf(pluginsOf(source)) === mountOf(pluginsOf(target)) ? [] : movablePlugins(source)) {
    const dir = join(pluginsOf(source), id);
    const hasMounts = mountPointsIn(realPath(dir)).some((at) => at.includes("/propagated-mount/"));
    needed += await layerSize(hasMounts ? join(dir, "rootfs") : dir);
  }
  const { bavail, blocks, bsize } = statfsSync(mountOf(target.root));
  const available = Math.max(0, bavail * bsize - Math.floor(Math.min(RESERVE, (blocks * bsize) / 20)));
  const findings = [
    ...survey.findings,
    ...accountForObjects(source, target, inventory),
    ...pluginFindings(source, target, inventory),
    ...rehearseStarts(inventory),
    ...commonFindings(inventory, target),
  ];
  if (needed > available) {
    findings.push(
      refuse(
        target.root,
        `${formatSize(needed)} are needed, and ${formatSize(available)} are available`,
        "remove unused images, or add space",
      ),
    );
  }
  if (isCopy && volumes.length > 0 && target.name === "Skein") {
    findings.push(
      warn(
        "volumes",
        `${target.root} is on another file system, so they are copied`,
        copyRemedy(source.root, mountOf(volumesOf(source))),
      ),
    );
  }
  const order = ["refuse", "confirm", "warn"];
  const distinct = new Map(findings.map((finding) => [JSON.stringify(finding), finding]));
  return {
    from: source.name,
    to: target.name,
    version: info.ServerVersion,
    role: survey.membership?.role ?? "standalone",
    counts: {
      images: images.length,
      containers: containers.length,
      networks: networks.length,
      volumes: volumes.length,
    },
    space: { path: target.root, needed, available },
    volumes: isCopy ? "copied" : "moved",
    restarts: {
      containers: containers.filter(({ State }) => State.Running).map(inspectedName),
      tasks: tasks.map((task) => inspectedName(task).replace(/\.\w+$/, "")),
    },
    findings: [...distinct.values()].sort((a, b) => order.indexOf(a.verdict) - order.indexOf(b.verdict)),
  };
}

export async function checkTakeover(
  skein: SkeinInstallation,
  docker: DockerInstallation,
  engines: Readonly<Record<"docker" | "skein", EngineControl>>,
  unlockKey: string | undefined,
): Promise<TakeoverPreflight & { readonly settings: SettingsPlan; readonly dropIn: string }> {
  const { client } = engines.docker;
  const inventory = await takeInventory(client);
  const services = await listServices(client, inventory);
  const stored = await imagesAt(client);
  const theirs = dockerSettings(docker);
  const settings = planSettings(theirs, skein);
  const unit = docker.isUnit ? planUnit(readUnitFacts()) : { text: "", findings: [] };
  const mounts = [
    ...[...inventory.containers, ...inventory.tasks].flatMap(bindsOf),
    ...services.flatMap((service) => service.mounts),
  ];
  const findings = [
    ...stateFindings(inventory),
    ...(await takeoverHostFindings(docker, theirs, inventory)),
    ...settings.findings,
    ...unit.findings,
    ...takeoverFindings(inventory, settings.config),
    ...(await unknownFieldFindings(client, inventory, stored.images)),
    ...dataRootFindings(docker.root, skein.dataRoot),
    ...accountForDocker(docker.root, skein.dataRoot, inventory, mounts),
    ...(await rehearseDevices(inventory, settings.config)),
    ...rehearseServiceMounts(inventory, services),
    ...(await rehearseImages(client, inventory, services)),
    ...(await abandonedTasks(client, inventory)),
    ...(await encryptionFindings(client, inventory)),
  ];
  if (engines.skein.isRunning()) findings.push(refuse("skeind", "it is running", "stop it with its containers"));
  const location = { dockerDir: join(docker.root, "swarm"), skeinDir: join(skein.dataRoot, "swarm"), unlockKey };
  const membership = swarmTakeover.dockerMembership(location.dockerDir);
  if (membership) {
    const whyNoEncryption = async () => missingFeature("esp");
    const nodeAddr = inventory.info.Swarm.NodeAddr;
    findings.push(
      ...(await swarmTakeover.checkTakeover({ ...location, nodeAddr, whyNoEncryption, local: localDataOf(inventory) })),
    );
  } else if (swarmTakeover.skeinMembership(location.skeinDir)) {
    findings.push(
      refuse(location.skeinDir, "Skein is already in a swarm", "leave that swarm, or give skeind an empty data-root"),
    );
  }
  const report = await reportOf({
    source: engines.docker,
    target: engines.skein,
    inventory,
    membership,
    findings,
    ...stored,
    layers: dockerLayers(inventory.info),
    copied: Object.keys(readImageIds(skein.dataRoot)),
  });
  return { report: { ...report, settings: settings.added }, inventory, settings, dropIn: unit.text };
}

export async function checkReturn(
  skein: SkeinInstallation,
  journal: TakeoverJournal,
  engines: Readonly<Record<"docker" | "skein", EngineControl>>,
  unlockKey: string | undefined,
  fromDisk: boolean,
): Promise<TakeoverPreflight> {
  const { docker } = journal;
  const { client } = engines.skein;
  const inventory = fromDisk ? storedInventory(skein.dataRoot) : await takeInventory(client);
  const services = fromDisk ? [] : await listServices(client, inventory);
  const mounts = [
    ...[...inventory.containers, ...inventory.tasks].flatMap(bindsOf),
    ...services.flatMap((service) => service.mounts),
  ];
  const findings = [
    ...stateFindings(inventory),
    ...returnFindings(inventory, journal.run.info),
    ...(fromDisk ? [] : await abandonedTasks(client, inventory)),
    ...accountForSkein(engines.skein, docker.root, inventory, mounts),
    ...(skein.isUnit ? dependentFindings(readDependents("Skein"), "Docker") : []),
  ];
  for (const path of [docker.command[0] ?? "", join(docker.root, "containers")]) {
    if (!existsSync(path))
      findings.push(refuse("Docker", `${path} is missing`, "install Docker again, or restore its data"));
  }
  if (engines.docker.isRunning()) findings.push(refuse("dockerd", "it is running", "stop it"));
  const dockerDir = join(docker.root, "swarm");
  if (swarmTakeover.dockerMembership(dockerDir)) {
    findings.push(refuse(dockerDir, "Docker has joined a swarm since the takeover", "move this directory away"));
  }
  const changed = changedSettings(skein.configFile, journal.skeinSettings);
  if (changed.length > 0) {
    findings.push(
      warn(
        "settings",
        `${changed.join(", ")} changed in ${skein.configFile}`,
        "make the same change in Docker's daemon.json",
      ),
    );
  }
  const skeinDir = join(skein.dataRoot, "swarm");
  const membership = swarmTakeover.skeinMembership(skeinDir);
  const nodeAddr = inventory.info.Swarm.NodeAddr;
  if (membership)
    findings.push(
      ...(await swarmTakeover.checkReturn({ skeinDir, unlockKey, nodeAddr, local: localDataOf(inventory) })),
    );
  const reportWith = (images: Pick<Survey, "images" | "storedSize">) =>
    reportOf({
      source: engines.skein,
      target: engines.docker,
      inventory,
      membership,
      findings,
      ...images,
      layers: skeinLayers(skein.config()),
      copied: Object.values(readImageIds(skein.dataRoot)),
    });
  const report = fromDisk
    ? await withRuntime(skein.config(), async ({ images }) =>
        reportWith({
          images: (await images.list()).filter(({ hidden }) => !hidden).map(listedOf),
          storedSize: async () => 0,
        }),
      )
    : await reportWith(await imagesAt(client));
  return { report: { ...report, settings: [] }, inventory };
}
