/**
 * The first task of a pinned slot writes a token to each of its volumes. This class knows which tokens the user may still
 * expect. It looks at disks, specs and the operator's commands, and at no record of the product.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { restoreTimeOf } from "../fakes/disk.ts";
import type { SimContainer } from "../fakes/machine.ts";
import { nameOf, pinOf, volumesOf } from "./declarations.ts";
import { isUp, type Observer, replicasOf } from "./observer.ts";
import { mountSourcesOf } from "./specs.ts";

export interface Token {
  readonly service: string;
  readonly slot: bigint;
  readonly volume: string;
  /** The task that wrote it. */
  readonly task: Task;
  readonly content: symbol;
  readonly at: number;
  /** Whether its slot was the only one when the service last had replicas. */
  isSole: boolean;
}

const givesUpData = /\/services\/(\w+)\/(?:release|repin\?.*force=1)|release\?names=(.*)/;
const makesCopies = /\/(?:move\?|restore\?|release|repin)/;

export class Tokens {
  readonly all = new Set<Token>();
  readonly #swarm: Observer;
  /** Commands that give up data, and have not returned. */
  #releasing = 0;
  #copiedAt = 0;

  /** `onServing` is called for each task that begins to serve for a pinned slot, before it writes a token. */
  constructor(swarm: Observer, onServing: (container: SimContainer, task: Task, service: Service) => void = () => {}) {
    this.#swarm = swarm;
    const { cluster, operator } = swarm;
    swarm.onTask((task, old) => {
      const [container, service] = [swarm.containers.get(task.id), swarm.serviceOf(task)];
      if (!isUp(task) || (old && isUp(old)) || !container || !service) return;
      this.#forgetUnpinned();
      if (this.#releasing > 0 || !pinOf(swarm, service)) return;
      onServing(container, task, service);
      this.#write(container);
    });
    cluster.commits.on((changes) => changes.some(({ kind }) => kind !== "task") && this.#forgetUnpinned());
    // A service can be pinned while it runs.
    cluster.time.every(1_000, () => {
      this.#forgetUnpinned();
      for (const container of this.#releasing > 0 ? [] : swarm.running) this.#write(container);
    });
    operator.requests.on(({ url, mayHaveApplied }) => {
      if (makesCopies.test(url)) this.#copiedAt = swarm.now;
      if (url.endsWith("/unpin")) this.#forgetUnpinned();
      const [command, name, slots] = givesUpData.exec(url) ?? [];
      if (!command) return;
      this.#releasing++;
      void mayHaveApplied.then((isReleased) => {
        this.#releasing--;
        if (isReleased && name) this.#forgetGroupOf(name);
        else if (isReleased && slots) this.#forgetVolumesOf(slots.split(",").map((slot) => slot.split(".")[0]));
      });
    });
    operator.deletions.on(({ content }) => this.#forget((token) => cluster.tokens.get(content)?.has(token) === true));
    // A backup has no pin that was made after it, and the nodes that know of a later copy may be down.
    cluster.restored.on(() => {
      const backedUpAt = operator.history.findLast((operation) => operation.do === "back up")?.at ?? 0;
      const hasLaterCopy = this.#copiedAt >= backedUpAt || swarm.didSince(backedUpAt, "run a job");
      this.#forget(({ at }) => hasLaterCopy || at >= backedUpAt);
    });
  }

  of(service: string | undefined, volume: string): Token[] {
    return [...this.all].filter((token) => token.service === service && token.volume === volume);
  }

  /** A volume that a job has restored since then holds what the operator wanted. */
  isReadBy({ host }: SimContainer, token: Token): boolean {
    const { cluster } = this.#swarm;
    const content = cluster.host(host).machine.volumes.get(token.volume);
    return cluster.tokens.get(content)?.has(token) === true || restoreTimeOf(content) > restoreTimeOf(token.content);
  }

  #write(container: SimContainer): void {
    const swarm = this.#swarm;
    const task = swarm.view.get("task", container.taskId);
    const service = task && swarm.serviceOf(task);
    if (!service || !isUp(task) || !pinOf(swarm, service) || swarm.predatesRestore(task)) return;
    // A `start-first` replacement that has begun when its service is pinned may already run elsewhere.
    if (swarm.neighboursOf(task).after.some(({ nodeId }) => nodeId !== "")) return;
    if (swarm.neighboursOf(task).before.some(isUp)) return;
    for (const { source: volume, writable } of volumesOf(container)) {
      const content = swarm.cluster.host(container.host).machine.volumes.get(volume);
      if (!writable || !content || !mountSourcesOf({ ...task, spec: service.spec?.task }).includes(volume)) continue;
      const known = this.of(nameOf(service), volume);
      const isSole = replicasOf(service) === 1 && swarm.slotsOf(service).length === 1;
      if (replicasOf(service) > 0) for (const token of known) token.isSole = isSole && token.slot === task.slot;
      if (known.some((token) => token.slot === task.slot && token.content === content)) continue;
      this.#forget((token) => known.includes(token) && token.slot === task.slot);
      const token = { service: nameOf(service), slot: task.slot, volume, task, content, at: swarm.now, isSole };
      this.all.add(token);
      swarm.cluster.tokens.set(content, (swarm.cluster.tokens.get(content) ?? new Set()).add(token));
    }
  }

  /** A removed service stays pinned until `unpin`, or until the node of its data is removed too. */
  #forgetUnpinned(): void {
    const { view, operator, cluster } = this.#swarm;
    this.#forget((token) => {
      const service = view.byName("service", token.service);
      if (service) return !pinOf(this.#swarm, service);
      const holders = cluster.hosts.filter(({ machine }) => machine.volumes.get(token.volume) === token.content);
      const nodeIds = [token.task.nodeId, ...holders.flatMap((host) => host.nodeIds)];
      const hasLostNode = nodeIds.some((id) => !view.get("node", id));
      return hasLostNode || (operator.pinCommands.get(token.service) ?? "pin") !== "pin";
    });
  }

  /** A release gives up only the volumes that the named services mount. */
  #forgetVolumesOf(names: readonly (string | undefined)[]): void {
    const tasks = [...this.#swarm.tasks.values()].filter((task) => names.includes(nameOf(task)));
    const next = tasks.map((task) => ({ ...task, spec: this.#swarm.serviceOf(task)?.spec?.task }));
    const volumes = [...tasks, ...next].flatMap(mountSourcesOf);
    this.#forget(({ volume }) => volumes.includes(volume));
  }

  /** A forced repin applies to the services that share the volumes, and to those that share their other volumes. */
  #forgetGroupOf(name: string): void {
    const { view } = this.#swarm;
    // A service belongs to the group as soon as its spec does, even if its update still waits.
    const versions = view
      .all("task")
      .flatMap((task) => [task, { ...task, spec: view.get("service", task.serviceId)?.spec?.task }]);
    const uses = [
      ...this.all,
      ...versions.flatMap((task) => mountSourcesOf(task).map((volume) => ({ service: nameOf(task), volume }))),
    ];
    const group = new Set([name]);
    for (const member of group) {
      const volumes = uses.filter(({ service }) => service === member).map(({ volume }) => volume);
      for (const { service, volume } of uses) if (volumes.includes(volume)) group.add(service);
    }
    this.#forget(({ service }) => group.has(service));
  }

  #forget(isGivenUp: (token: Token) => boolean): void {
    for (const token of this.all) if (isGivenUp(token)) this.all.delete(token);
  }
}
