/** Finds the fields and enum values of a newer SwarmKit in the swarm's objects. They survive, but have no effect. */
import type { DescMessage, Message } from "@bufbuild/protobuf";
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import {
  ClusterSchema,
  ConfigSchema,
  NetworkSchema,
  NodeSchema,
  SecretSchema,
  ServiceSchema,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../swarm/store/memory.ts";
import { isLiveTask } from "./convert.ts";
import { hostnameOf, nameIn, unknownField } from "./findings.ts";
import type { TakeoverFinding } from "./types.ts";

/** The wire format has no names, so a field is described by its number and its message. */
function* unknownIn(message: ReflectMessage): Iterable<string> {
  const { name } = message.desc;
  // In every wire type, a zero value has only zero bytes.
  for (const { no, data } of message.getUnknown() ?? []) if (data.some(Boolean)) yield `${no} of ${name}`;
  for (const field of message.fields) {
    if (!message.isSet(field)) continue;
    const values =
      field.fieldKind === "list" || field.fieldKind === "map" ? message.get(field).values() : [message.get(field)];
    for (const value of values) {
      if (isReflectMessage(value)) yield* unknownIn(value);
      else if (field.enum?.values.every(({ number }) => number !== value)) yield `${name}.${field.name}=${value}`;
    }
  }
}

const findingsOf = (object: string, schema: DescMessage, message: Message): TakeoverFinding[] =>
  [...new Set(unknownIn(reflect(schema, message)))].map((field) => unknownField(object, field));

export const unknownTaskFields = (tasks: readonly Task[]): TakeoverFinding[] =>
  tasks.flatMap((task) => {
    const object = task.serviceId ? `service ${task.serviceAnnotations?.name}` : `task ${task.id}`;
    return findingsOf(object, TaskSchema, task);
  });

const namedKinds = { network: NetworkSchema, service: ServiceSchema, secret: SecretSchema, config: ConfigSchema };

export const unknownSwarmFields = (objects: Reader): TakeoverFinding[] => [
  ...objects.all("cluster").flatMap((cluster) => findingsOf("swarm", ClusterSchema, cluster)),
  ...objects.all("node").flatMap((node) => findingsOf(`node ${hostnameOf(node)}`, NodeSchema, node)),
  ...(["network", "service", "secret", "config"] as const).flatMap((kind) =>
    objects.all(kind).flatMap((object) => findingsOf(`${kind} ${nameIn(object)}`, namedKinds[kind], object)),
  ),
  ...unknownTaskFields(objects.all("task").filter(isLiveTask)),
];
