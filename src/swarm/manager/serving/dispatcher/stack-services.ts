/**
 * Lists the services of a task's own stack, whose names no other stack may answer for. Gossip cannot carry this list,
 * because a service that is down has no records.
 */
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type Service, type StackService, StackServiceSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { isProxyNetwork } from "../../../../base/net/https-labels.ts";
import { STACK_LABEL, serviceWorkload } from "../../../../base/policy/identity.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";

/** A one-off uses the names of its stack, but adds none. */
const stackOfTask = ({ serviceAnnotations }: Task): string => serviceWorkload("", serviceAnnotations?.labels).stack;

const namesOf = memoize((service: Service) => {
  const { spec } = service;
  const attachments = spec?.task?.networks.length ? spec.task.networks : (spec?.networks ?? []);
  return {
    stack: spec?.annotations?.labels[STACK_LABEL] ?? "",
    name: nameOf(service),
    attachments: attachments.map(({ target, aliases }) => ({ target, aliases })),
  };
});

export class StackServices {
  readonly #store: () => Reader;
  /** A cache, which `changed` resets. */
  #byStack: Map<string, ReturnType<typeof namesOf>[]> | undefined;

  constructor(store: () => Reader) {
    this.#store = store;
  }

  of(task: Task): StackService[] {
    const stack = stackOfTask(task);
    if (stack === "") return [];
    this.#byStack ??= Map.groupBy(this.#store().all("service").map(namesOf), (service) => service.stack);
    // The HTTPS proxy's network has no DNS names.
    const networkIds = task.networks.flatMap(({ network }) =>
      network && !isProxyNetwork(network.spec?.annotations?.labels) ? network.id : [],
    );
    return (this.#byStack.get(stack) ?? [])
      .flatMap(({ name, attachments }) => {
        const shared = attachments.filter(({ target }) => networkIds.includes(target));
        const aliases = [...new Set(shared.flatMap((attachment) => attachment.aliases))].sort();
        return shared.length > 0 ? create(StackServiceSchema, { name, aliases }) : [];
      })
      .sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Call with the versions of a service before and after a change. Returns the tasks whose list may have changed. */
  changed(before: Service | undefined, after: Service | undefined): Task[] {
    const versions = [before, after].map((service) => service && namesOf(service));
    const stacks = versions.flatMap((version) => version?.stack || []);
    if (stacks.length === 0 || isDeepStrictEqual(versions[0], versions[1])) return [];
    this.#byStack = undefined;
    return this.#store()
      .all("task")
      .filter((task) => stacks.includes(stackOfTask(task)));
  }
}
