/**
 * Normalizes task specs so that equivalent ones compare as equal. Engines and clients differ in whether they store a
 * zero value or omit it: Docker 20.10 has no `start_interval` where later ones write `0s`, and newer CLIs send empty
 * `Privileges`.
 */
import { type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { isWrapperDesc } from "@bufbuild/protobuf/wkt";
import {
  type ServiceSpec,
  type TaskSpec,
  TaskSpecSchema,
  type ContainerSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import type { ConfigReference, SecretReference } from "#proto/docker/swarmkit/types_pb.js";
import { taskWithDefaults } from "../../../specs/defaults.ts";
import { decodeTmpfsOptions, encodeTmpfsOptions } from "../../../specs/tmpfs-options.ts";

type Reference = SecretReference | ConfigReference;

const fileOf = ({ target }: Reference): string => (target.case === "file" ? target.value.name : "");

/** Sorts in place. Items with the same key keep their order, which decides between them. */
const sortBy = <T>(items: T[], key: (item: T) => string): void =>
  void items.sort((a, b) => Number(key(a) > key(b)) - Number(key(a) < key(b)));

/** Sorts the lists whose order means nothing. The CLI reorders them when it updates a service or merges stack files. */
function sortLists(container: ContainerSpec): void {
  for (const references of [container.secrets, container.configs]) sortBy<Reference>(references, fileOf);
  for (const words of [container.groups, container.capabilityAdd, container.capabilityDrop]) words.sort();
  sortBy(container.mounts, ({ target }) => target);
  sortBy(container.ulimits, ({ name }) => name);
  sortBy(container.env, (entry) => entry.split("=", 1)[0] ?? "");
  // If a host name has several addresses, programs use the first, so the sort must not reorder those entries.
  const namesOf = (entry: string) => entry.split(/\s+/).slice(1);
  if (container.hosts.every((entry) => namesOf(entry).length === 1))
    sortBy(container.hosts, (entry) => `${namesOf(entry)}`);
}

/** A copy with the defaults filled in, and then without empty messages. */
export function canonicalTaskSpec(given: TaskSpec, mode: ServiceSpec["mode"]): TaskSpec {
  const task = taskWithDefaults(given, mode);
  if (task.runtime.case === "container") {
    // When and how an image was found does not change what runs.
    const { imagePin, registryImage } = task.runtime.value;
    for (const variant of imagePin?.variants ?? []) Object.assign(variant, { taggedMs: 0n, times: {} });
    if (registryImage) Object.assign(registryImage, { id: "", times: {}, exact: false });
    sortLists(task.runtime.value);
    for (const { tmpfsOptions } of task.runtime.value.mounts) {
      if (tmpfsOptions) tmpfsOptions.options = encodeTmpfsOptions(decodeTmpfsOptions(tmpfsOptions.options));
    }
  }
  task.placement?.constraints.sort();
  for (const { aliases } of task.networks) aliases.sort();
  dropEmptyMessages(reflect(TaskSpecSchema, task));
  return task;
}

/** Returns whether the message is empty afterwards. */
function dropEmptyMessages(message: ReflectMessage): boolean {
  for (const field of message.fields) {
    if (!message.isSet(field)) continue;
    if (field.fieldKind === "list" && field.listKind === "message") {
      for (const item of message.get(field)) dropEmptyMessages(item as ReflectMessage);
    }
    if (field.fieldKind !== "message" || isWrapperDesc(field.message)) continue;
    const isEmpty = dropEmptyMessages(message.get(field));
    // Presence selects a oneof's case, and an empty log driver overrides the swarm's default.
    if (isEmpty && !field.oneof && field !== TaskSpecSchema.field.logDriver) message.clear(field);
  }
  return !message.fields.some((field) => message.isSet(field));
}
