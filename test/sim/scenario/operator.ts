/** Does what a user would, through the Engine API of a manager, and remembers what was asked for. */
import { Emitter, orAbort } from "../../../src/base/async.ts";
import { SkeinError, unavailable } from "../../../src/base/errors.ts";
import { sleep, timeLimit } from "../../../src/base/time/clock.ts";
import { pinnedImages } from "../../../src/engine/swarm/images/collect.ts";
import type { MoveProgress, RebalanceView } from "../../../src/swarm/status/move-status.ts";
import type { Write } from "../../../src/swarm/store/transaction.ts";
import type { SimCluster } from "../cluster/cluster.ts";
import type { SimHost } from "../cluster/host.ts";
import { credentials, type SimImage } from "../fakes/registry.ts";
import { type Remedy, remediesIn } from "./advice.ts";
import { Releases } from "./releases.ts";
import type { Operation, Scenario, ServiceOperation } from "./types.ts";
import {
  consentLabels,
  type Definition,
  fullName,
  imageName,
  JOB,
  jobSpecOf,
  mountsOf,
  type ServiceName,
  STACK,
  serviceNames,
  specOf,
  stackLabels,
  type VolumeJob,
} from "./workload.ts";

const REQUEST_TIMEOUT_MS = 60_000;
const POLL_MS = 500;
const RECONNECT_MS = 20_000;
const CLONE_MS = 10_000;
const PRUNING_MS = 20_000;
const PRUNE_EVERY_MS = 330;
/** A service label with the index of its `Intent`. It is rolled back and restored with the spec. */
const INTENT_LABEL = "intent";
const SECRET = `${STACK}_key`;
const editsTheFile = ["edit and deploy", "change the volume", "rename"];
const refusals = ["invalid", "notFound", "conflict", "forbidden"];
const withAuth = { "x-registry-auth": Buffer.from(JSON.stringify(credentials)).toString("base64url") };

type StackFile = ReadonlyMap<ServiceName, Definition>;

interface ListedTask {
  readonly ID: string;
  readonly ServiceID: string;
  readonly Slot?: number;
  readonly DesiredState: string;
  readonly Status: { readonly State: string; readonly Err?: string };
}

/** What one version of a service was meant to be. */
export interface Intent {
  readonly name: ServiceName | typeof JOB;
  readonly definition: Definition;
  readonly acceptsImage: (image: SimImage) => boolean;
  /** Whether a fault may have kept a manager from responding when it was deployed. */
  readonly wasDisturbed?: boolean;
}

/** The final report of a drain of `nodeId`, or of a rebalance with this `plan`. */
export interface MoveReport {
  readonly nodeId?: string;
  readonly plan?: RebalanceView;
  readonly progress: MoveProgress & { readonly drained?: boolean };
  readonly startedAt: number;
}

export class Operator {
  readonly reports: Emitter<MoveReport>;
  readonly plans: Emitter<RebalanceView>;
  /** The ID of each service for which `skein compose stop` would return. */
  readonly confirmedStops = new Emitter<string>((error) => this.#cluster.errors.push(error));
  /** What each prune has deleted. */
  readonly prunes: Emitter<{ nodeId: string; volumes: string[]; imageIds: string[] }>;
  /** Each volume that `docker volume rm` or a prune has deleted. */
  readonly deletions = new Emitter<{ content: symbol | undefined }>((error) => this.#cluster.errors.push(error));
  /** Each request that can change something, as it is sent. One that has timed out may have applied. */
  readonly requests = new Emitter<{ url: string; mayHaveApplied: Promise<boolean> }>((error) =>
    this.#cluster.errors.push(error),
  );
  /** Each wait for which a command or label that it names was accepted. */
  readonly remedied = new Emitter<{ taskId: string; message: string }>((error) => this.#cluster.errors.push(error));
  /** The last `skein service pin` or `unpin` for each name. */
  readonly pinCommands = new Map<string, "pin" | "unpin" | "unknown">();
  /** The services for which `skein service pin --multiple-writers` was ever sent. */
  readonly declaredSafe = new Set<string>();
  readonly warnings = new Set<string>();
  /** Each operation so far, with the time at which it began. */
  readonly history: (Operation & { readonly at: number })[] = [];
  /** The drains and rebalances whose commands have not returned. */
  readonly waiting = new Set<{ readonly path: string }>();
  readonly #cluster: SimCluster;
  readonly #releases: Releases;
  readonly #stack: Map<ServiceName, Definition>;
  readonly #firstStack: StackFile;
  readonly #intents: Intent[] = [];
  readonly #managers: SimHost[];
  #secret = 0;
  #moveId = "";
  #backup: Write[][] | undefined;

  constructor(cluster: SimCluster, stack: Scenario["stack"]) {
    this.#cluster = cluster;
    this.#managers = cluster.managers;
    this.#releases = new Releases(cluster);
    this.#stack = new Map(Object.entries(stack) as [ServiceName, Definition][]);
    this.#firstStack = new Map(this.#stack);
    cluster.restored.on(() => {
      for (const name of this.pinCommands.keys()) this.pinCommands.set(name, "unknown");
    });
    this.prunes = new Emitter((error) => cluster.errors.push(error));
    this.plans = new Emitter((error) => cluster.errors.push(error));
    this.reports = new Emitter((error) => cluster.errors.push(error));
    for (const [name, definition] of this.#stack) this.#releases.release(name, definition, cluster.host("m1"));
  }

  intentOf(labels: Record<string, string> = {}): Intent {
    return this.#intents[Number(labels[INTENT_LABEL])] as Intent;
  }

  /** An operation that the swarm refuses is only logged. */
  async perform(operation: Operation): Promise<void> {
    this.history.push({ ...operation, at: this.#cluster.now });
    await this.tolerate("service" in operation ? this.#onService(operation) : this.#onSwarm(operation));
  }

  tolerate<T>(work: Promise<T>): Promise<T | undefined> {
    return work.catch((error) => {
      if (error instanceof SkeinError) this.#cluster.record(`refused: ${error.message}`);
      else this.#cluster.errors.push(error);
      return undefined;
    });
  }

  get #manager(): SimHost {
    const manager = this.#managers.find(({ daemon, isOnline }) => daemon && isOnline);
    if (!manager) throw unavailable("no manager is reachable");
    return manager;
  }

  async call(method: string, url: string, body?: unknown, headers?: Record<string, string>) {
    using limit = timeLimit(this.#cluster.time, REQUEST_TIMEOUT_MS);
    const sent = Promise.resolve(this.#manager.daemon?.request(method, url, body, headers));
    const answered = orAbort(sent, limit.signal).catch((error) => {
      throw limit.signal.aborted ? unavailable(`no response to ${url}`) : error;
    });
    if (method !== "GET") this.#remember(url, answered);
    const response = await answered;
    for (const warning of response?.Warnings ?? []) {
      this.warnings.add(warning);
      this.#cluster.record(`warning: ${warning}`);
    }
    return response;
  }

  #remember(url: string, answered: Promise<unknown>): void {
    const outcome = answered.then(
      () => "applied",
      (error) => (refusals.includes(error.code) ? "refused" : "unknown"),
    );
    const [, name = "", command] = /services\/(\w+)\/(pin|unpin)/.exec(url) ?? [];
    if (command === "pin" || command === "unpin") {
      const before = this.pinCommands.get(name);
      if (url.includes("multipleWriters")) this.declaredSafe.add(name);
      if (command === "unpin") this.pinCommands.set(name, "unknown");
      void outcome.then((result) => {
        if (result === "applied") this.pinCommands.set(name, command);
        else if (result === "refused" && before) this.pinCommands.set(name, before);
        else if (result === "refused") this.pinCommands.delete(name);
      });
    }
    this.requests.emit({ url, mayHaveApplied: outcome.then((result) => result !== "refused") });
  }

  #find(url: string) {
    return this.call("GET", url).catch((error) => (error.code === "notFound" ? undefined : Promise.reject(error)));
  }

  async #onSwarm(operation: Exclude<Operation, ServiceOperation>): Promise<unknown> {
    const cluster = this.#cluster;
    switch (operation.do) {
      case "change the secret and deploy":
        this.#secret++;
        return this.#deploy();
      case "edit all and deploy":
        for (const [name, one] of this.#stack) this.#stack.set(name, { ...one, release: this.history.length });
        return this.#deploy();
      case "deploy":
        return this.#deploy(this.#stack, operation.prune, operation.gap);
      case "stack rm":
        return this.#removeAllBut(new Map());
      case "follow the advice":
        return this.#followAdvice(operation.choice ?? 0);
      case "switch manager":
        return this.#managers.reverse();
      case "back up":
        this.#backup = [...cluster.backend.log];
        return;
      case "restore":
        return this.#backup && cluster.restore(this.#backup);
      case "prune":
        return this.#prune(cluster.host(operation.host));
      case "rebalance": {
        const plan = await this.call("POST", "/skein/v1/rebalance");
        this.plans.emit(plan);
        if (plan.moves.length > 0) void this.#follow("/skein/v1/rebalance", { plan });
        return;
      }
      case "keep pruning": {
        const host = cluster.host(operation.host);
        return cluster.time.after(
          PRUNING_MS,
          cluster.time.every(PRUNE_EVERY_MS, () => void this.tolerate(this.#prune(host))),
        );
      }
      case "deploy the first file":
        return this.#deploy(this.#firstStack, operation.prune);
      case "move volumes off": {
        const path = `/skein/v1/nodes/${cluster.host(operation.host).nodeId}/drain/volumes`;
        const [first] = (await this.call("GET", path)).slots;
        if (!first) return;
        const query = `slot=${first.slot}&discardNested=${Boolean(operation.consents)}`;
        this.#moveId = (await this.call("POST", `/skein/v1/services/${first.service}/move?${query}`)).id;
        return;
      }
      case "cancel the move":
        return this.#moveId && this.call("POST", `/skein/v1/volume-moves/${this.#moveId}/cancel`);
      case "rejoin":
        return this.#rejoin(cluster.host(operation.host), operation.announced);
      case "clone":
        return this.#clone(cluster.host(operation.host));
      default: {
        const { nodeId } = cluster.host(operation.host);
        const { Spec, Version } = await this.call("GET", `/nodes/${nodeId}`);
        if (operation.do === "change zone") Spec.Labels.zone = Spec.Labels.zone === "east" ? "west" : "east";
        else Spec.Availability = operation.do === "activate" ? "active" : operation.do;
        if ("deadline" in operation) Spec.Labels["skein.drain.deadline"] = `${operation.deadline}s`;
        await this.call("POST", `/nodes/${nodeId}/update?version=${Version.Index}`, Spec);
        if (operation.do === "drain") void this.#follow(`/skein/v1/nodes/${nodeId}/drain`, { nodeId });
        return;
      }
    }
  }

  /** Ends when the old node is removed. An earlier backup would not know the new one, and is discarded. */
  async #rejoin(host: SimHost, isAnnounced = false, meanwhile?: () => void): Promise<void> {
    const { nodeId } = host;
    if (host.isManager || !host.daemon || !host.isOnline) return;
    this.#backup = undefined;
    await host.rejoin(isAnnounced, meanwhile);
    while (this.#cluster.view.get("node", nodeId)) {
      await sleep(this.#cluster.time, 2 * POLL_MS);
      await this.tolerate(this.call("DELETE", `/nodes/${nodeId}?force=1`));
    }
  }

  /** Waits until all hosts are connected: a clone that is never seen beside its original is a limit of the model. */
  async #clone(original: SimHost): Promise<void> {
    const { hosts, now, faultyUntil, time } = this.#cluster;
    const clone = hosts.findLast((host) => !host.isManager && host !== original);
    if (!clone) return;
    await sleep(time, Math.max(0, faultyUntil + CLONE_MS - now));
    this.history.push({ do: "rejoin", host: clone.name, at: this.#cluster.now });
    await this.#rejoin(clone, false, () => {
      for (const name of original.machine.volumes.keys()) {
        const isFree = !clone.machine.volumes.has(name) && clone.disk.open.size === 0;
        if (isFree && original.disk.isMountable(name)) original.disk.snapshot(name)(clone.disk);
      }
    });
    await sleep(time, CLONE_MS);
  }

  jobSpec(job: VolumeJob) {
    const definition = { mode: "job", restart: "none", program: job.program } as const;
    const label = this.#labelOf({ name: JOB, definition, acceptsImage: () => true });
    return jobSpecOf({ ...job, labels: { ...job.labels, ...label } });
  }

  #labelOf(intent: Intent): Record<string, string> {
    return { [INTENT_LABEL]: String(this.#intents.push(intent) - 1) };
  }

  async #onService(operation: ServiceOperation): Promise<unknown> {
    const { service: name } = operation;
    const [inFile, path] = [this.#stack.get(name) ?? this.#firstStack.get(name), `/services/${fullName(name)}`];
    if (!inFile || (!this.#stack.has(name) && editsTheFile.includes(operation.do))) return;
    if (operation.do.startsWith("rebuild")) this.#releases.release(name, inFile, this.#manager);
    switch (operation.do) {
      case "edit and deploy":
        this.#stack.set(name, { ...inFile, ...operation.change, release: this.history.length });
        return this.#deploy();
      case "rename": {
        if (this.#stack.has(operation.to)) return;
        const renamed: Definition = {
          formerly: name,
          ...inFile,
          ...(operation.changesVariable && { release: this.history.length }),
          ...(operation.changesImage &&
            inFile.database && { database: inFile.database === "own image" ? "usual image" : "own image" }),
        };
        this.#stack.delete(name);
        this.#stack.set(operation.to, renamed);
        if (renamed.database !== inFile.database) this.#releases.release(operation.to, renamed, this.#manager);
        return this.#deploy(this.#stack, operation.prune);
      }
      case "volume rm": {
        const names = mountsOf(name, inFile).flatMap(({ Source }) => Source?.replace("{{.Task.Slot}}", "1") ?? []);
        for (const host of this.#cluster.hosts) await this.#deleteVolumes(host, this.#unused(host, names));
        return;
      }
      case "change the volume":
        this.#stack.set(name, { ...inFile, mount: inFile.mount === "volume" ? "shared volume" : "volume" });
        return this.#deploy();
      case "rebuild and deploy":
        return this.#deploy();
      case "build without pushing":
        return this.#releases.buildWithoutPushing(name, inFile, this.#manager);
      case "remove":
        return this.call("DELETE", path);
      case "move": {
        const node = operation.to ? this.#cluster.host(operation.to).nodeId : "";
        this.#moveId = (await this.call("POST", `/skein/v1${path}/move?slot=1&node=${node}`)).id;
        return;
      }
      case "stop":
        await this.call("POST", `/skein/v1${path}/stop`);
        return void this.#followStop((await this.call("GET", path)).ID);
      case "start":
      case "restart":
      case "pin":
      case "unpin":
        return this.call("POST", `/skein/v1${path}/${operation.do}`);
      case "repin": {
        const pin = this.#cluster.pins.find(
          (one) => one.serviceName === fullName(name) && one.slot === 1n && one.nodeId !== "",
        );
        return pin && this.call("POST", `/skein/v1${path}/repin?slot=1&node=${pin.hostname}`);
      }
      case "restore an old copy": {
        const paths = this.#cluster.hosts.flatMap(({ disk, nodeId }) =>
          disk.old.map(({ id }) => `${id}/restore?node=${nodeId}`),
        );
        const chosen = paths[Math.floor(this.#cluster.random() * paths.length)];
        return chosen && this.call("POST", `/skein/v1/old-copies/${chosen}`);
      }
      case "release":
        return this.#release([`${fullName(name)}.${operation.slot ?? 1}`], operation.hold);
    }
    const { Spec, Version } = await this.call("GET", path);
    if (operation.do === "run a job") {
      const { access, program = "quick one-shot", writesNothing } = operation;
      const labels = operation.consents ? consentLabels : {};
      const [{ Type = "", Source = "", VolumeOptions = undefined } = {}] = Spec.TaskTemplate.ContainerSpec.Mounts ?? [];
      if (Type !== "volume" || Source === "" || VolumeOptions) return;
      if (await this.#find(`/services/${JOB}`)) await this.call("DELETE", `/services/${JOB}`);
      return this.call(
        "POST",
        "/services/create",
        this.jobSpec({ access, program, labels, writesNothing, volume: Source.replace("{{.Task.Slot}}", "1") }),
      );
    }
    const intent = this.intentOf(Spec.Labels);
    if (operation.do === "update --force") Spec.TaskTemplate.ForceUpdate++;
    if (operation.do === "scale") {
      if (!Spec.Mode.Replicated) return;
      Spec.Mode.Replicated.Replicas = operation.replicas;
    }
    if (operation.do === "rebuild and update --image") {
      const { image, label } = await this.#resolve(name, intent.definition, {});
      Spec.TaskTemplate.ContainerSpec.Image = image;
      Object.assign(Spec.Labels, label);
    }
    const rollback = operation.do === "rollback" ? "&rollback=previous" : "";
    return this.call("POST", `${path}/update?version=${Version.Index}${rollback}`, Spec);
  }

  /** If the swarm asks for further slots, the operator names them too. */
  async #release(names: readonly string[], hold = false, mayRetry = true): Promise<unknown> {
    const slots = names.map((name) => ({ service: name.split(".")[0], slot: Number(name.split(".")[1]) }));
    try {
      return await this.call("POST", `/skein/v1/slots/release?names=${names}`, { slots, hold });
    } catch (error) {
      const [, all] = /run 'skein service release ([\w. ]+)'$/.exec(String(error)) ?? [];
      if (!all || !mayRetry) throw error;
      return await this.#release(all.split(" "), hold, false);
    }
  }

  /** As the CLI does: pins the tag to its digest if the registry tells it. */
  async #resolve(name: ServiceName, definition: Definition, headers: Record<string, string>) {
    const tag = imageName(name, definition);
    const { registry } = this.#cluster;
    const wasOut = registry.outage !== undefined;
    const found = await this.tolerate(this.call("GET", `/distribution/${tag}/json`, undefined, headers));
    const image = found ? `${tag}@${found.Descriptor.digest}` : tag;
    const isRegistryOut = !found && (wasOut || registry.outage !== undefined);
    const acceptsImage = this.#releases.expectation(name, definition, image, this.#manager, isRegistryOut);
    const wasDisturbed = this.#cluster.now < this.#cluster.faultyUntil + RECONNECT_MS;
    return { image, label: this.#labelOf({ name, definition, acceptsImage, wasDisturbed }) };
  }

  async #followAdvice(choice: number): Promise<void> {
    const tasks: ListedTask[] = await this.call("GET", "/tasks");
    for (const task of tasks) {
      const { ID, DesiredState, Status } = task;
      const message = Status.Err ?? "";
      const remedies = DesiredState !== "shutdown" && Status.State === "pending" ? remediesIn(message) : [];
      const remedy = remedies[choice % remedies.length];
      if (!remedy) continue;
      this.#cluster.record(`the operator follows the advice ${JSON.stringify(remedy)}`);
      await this.#apply(remedy, task);
      return this.remedied.emit({ taskId: ID, message });
    }
  }

  async #apply(remedy: Remedy, waiting: ListedTask): Promise<unknown> {
    if (remedy.kind === "give up the data") {
      const { Spec } = await this.call("GET", `/services/${waiting.ServiceID}`);
      const [service, slot = 0] = [this.intentOf(Spec.Labels).name as ServiceName, waiting.Slot];
      this.history.push({ do: "release", service, slot, at: this.#cluster.now });
      return this.#release([`${Spec.Name}.${slot}`]);
    }
    if (remedy.kind === "request") {
      const [, service, action] = /services\/app_(\w+)\/(move|release|repin)/.exec(remedy.url) ?? [];
      const operation = { do: remedy.url.includes("force=1") ? "release" : action, service, at: this.#cluster.now };
      if (action) this.history.push(operation as Operator["history"][number]);
      const [, slot] = /release\?slot=(\d+)/.exec(remedy.url) ?? [];
      return slot ? this.#release([`app_${service}.${slot}`]) : this.call(remedy.method, remedy.url);
    }
    const service = "service" in remedy ? remedy.service : waiting.ServiceID;
    const { ID, Spec, Version } = await this.call("GET", `/services/${service}`);
    if (remedy.kind === "label") Spec.Labels[remedy.label] = remedy.value;
    else Spec.Mode.Replicated.Replicas = 0;
    return this.call("POST", `/services/${ID}/update?version=${Version.Index}`, Spec);
  }

  async #removeAllBut(stack: StackFile): Promise<void> {
    for (const name of serviceNames) {
      const path = `/services/${fullName(name)}`;
      if (!stack.has(name) && (await this.#find(path))) await this.call("DELETE", path);
    }
  }

  /** As the stock client does, it prunes first. */
  async #deploy(stack: StackFile = this.#stack, prune = false, gap?: number): Promise<void> {
    if (prune) await this.#removeAllBut(stack);
    const secret = { Name: SECRET, Labels: stackLabels, Data: btoa(`content ${this.#secret}`) };
    const old = await this.#find(`/secrets/${SECRET}`);
    await this.call("POST", old ? `/secrets/${old.ID}/update?version=${old.Version.Index}` : "/secrets/create", secret);
    const { ID } = await this.call("GET", `/secrets/${SECRET}`);
    const services = [...stack];
    if (gap !== undefined) services.push(...services.splice(0, Math.floor(this.#cluster.random() * services.length)));
    for (const [name, definition] of this.#cluster.random() < 0.5 ? services : services.reverse()) {
      const headers = definition.image === "private" ? withAuth : {};
      const { image, label } = await this.#resolve(name, definition, headers);
      const spec = specOf(name, definition, image, { ID, Name: SECRET });
      const current = await this.#find(`/services/${spec.Name}`);
      Object.assign(spec.Labels, label);
      Object.assign(spec.TaskTemplate, { ForceUpdate: current?.Spec.TaskTemplate.ForceUpdate });
      const url = current ? `/services/${current.ID}/update?version=${current.Version.Index}` : "/services/create";
      await this.tolerate(this.call("POST", url, spec, headers));
      if (gap) await sleep(this.#cluster.time, gap * 1000);
    }
  }

  /** `docker container prune`, `image prune -a` and `volume prune -a`. */
  async #prune(host: SimHost): Promise<void> {
    const { daemon, machine, nodeId } = host;
    if (!daemon) return;
    const pinned = await pinnedImages(daemon.images);
    for (const container of machine.containers.values())
      if (container.status === "exited") machine.remove(container, false);
    const left = [...machine.containers.values()];
    const spared = machine.pruneExemptions;
    const needed = [
      ...left.map(({ image }) => image),
      ...spared.images.flatMap((name) => machine.images.find(name) ?? []),
    ];
    const kept = new Set([...pinned, ...needed.map(({ id }) => id)]);
    const imageIds = [...machine.images.records.values()].flatMap(({ image }) => (kept.has(image.id) ? [] : image.id));
    machine.images.removeAllBut(kept);
    const unspared = [...machine.volumes.keys()].filter((name) => !spared.volumes.includes(name));
    const volumes = this.#unused(host, unspared);
    this.prunes.emit({ nodeId, volumes, imageIds });
    await this.#deleteVolumes(host, volumes);
  }

  /** Those of the volumes that the host has, and that no container or transfer uses. */
  #unused({ machine }: SimHost, names: readonly string[]): string[] {
    const used = [...machine.containers.values()].flatMap(({ mounts }) => mounts.map(({ source }) => source));
    return names.filter((name) => machine.volumes.has(name) && !used.includes(name) && !machine.isSealed(name));
  }

  async #deleteVolumes({ daemon, machine }: SimHost, names: readonly string[]): Promise<void> {
    if (!daemon) return;
    for (const name of names) this.deletions.emit({ content: machine.volumes.get(name) });
    const { promise: killed, resolve } = Promise.withResolvers<void>();
    const removals = Promise.all(names.map((name) => daemon.volumes.remove(name, false)));
    await Promise.race([removals, killed]).finally(daemon.process.killed.on(resolve));
  }

  async #followStop(id: string): Promise<void> {
    for (; this.#cluster.view.get("service", id)?.stopped; await sleep(this.#cluster.time, POLL_MS)) {
      const activity = await this.tolerate(this.call("GET", `/skein/v1/services/${id}/activity`));
      if (activity?.stopped && activity.tasks.length === 0 && this.#cluster.view.get("service", id)?.stopped)
        return this.confirmedStops.emit(id);
    }
  }

  /** Polls in the background, as `skein node drain` and `skein rebalance` do. */
  async #follow(path: string, subject: Pick<MoveReport, "nodeId" | "plan">): Promise<void> {
    const { time, now: startedAt } = this.#cluster;
    const command = { path };
    this.waiting.add(command);
    for (; ; await sleep(time, Math.max(POLL_MS, (time.steady() - startedAt) / 20))) {
      if (subject.nodeId && !this.#cluster.view.get("node", subject.nodeId)) return void this.waiting.delete(command);
      const progress = await this.tolerate(this.call("GET", path));
      if (!progress?.finished) continue;
      this.#cluster.record(`${path} reports ${JSON.stringify(progress)}`);
      this.waiting.delete(command);
      return this.reports.emit({ ...subject, progress, startedAt });
    }
  }
}
