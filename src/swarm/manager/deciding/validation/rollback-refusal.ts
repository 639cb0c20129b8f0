/**
 * Why a service cannot be rolled back, and the command that restores its previous version instead. This module is pure.
 */
import { isDeepStrictEqual } from "node:util";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { containerOf } from "../../../specs/image-pin.ts";
import { composeAdvice, isComposeService } from "../../../specs/compose-services.ts";
import { stackOf } from "../../../specs/start-order.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import { rollbackProblem } from "./specs.ts";
import { shellWord } from "../../../../base/quoting.ts";

/** Undefined if the service has no previous spec, or can return to it. */
export function rollbackRefusal(service: Service, view: Reader): string | undefined {
  const problem = service.previousSpec && rollbackProblem(service.previousSpec, view, service.id);
  return problem && `${problem}; ${remedy(service)}`;
}

function remedy(service: Service): string {
  const name = nameOf(service);
  const stack = stackOf(service.spec);
  if (isComposeService(service)) return composeAdvice("undo the change");
  if (stack !== "") return `deploy the previous stack file instead: docker stack deploy -c FILE ${stack}`;
  const previous = containerOf(service.previousSpec?.task);
  const current = containerOf(service.spec?.task);
  const inspect = `docker service inspect --format '{{json .PreviousSpec}}' ${name}`;
  const flags = previous && current ? restoringFlags(previous, current, name) : [];
  if (flags.length === 0)
    return `undo the change with docker service update; to see the previous spec, run: ${inspect}`;
  return `to restore the previous image, arguments and environment, run: docker service update ${flags.join(" ")} ${name}`;
}

/** A Go template for a word in double quotes, as the CLI parses `--args`. */
const QUOTED_WORD = String.raw`"{{join (split (join (split . "\\") "\\\\") "\"") "\\\""}}"`;

function exactImage({ image, imagePin, registryImage }: ContainerSpec): string {
  if (registryImage?.digest) return `${image}@${registryImage.digest}`;
  return imagePin?.variants[0]?.id ?? image;
}

/** Arguments and variables may hold passwords, so the command reads them from the service instead of showing them. */
function restoringFlags(previous: ContainerSpec, current: ContainerSpec, name: string): string[] {
  const stored = (template: string) => `"$(docker service inspect --format '${template}' ${name})"`;
  const path = ".PreviousSpec.TaskTemplate.ContainerSpec";
  const words = (field: string) => stored(`{{range ${path}.${field}}}${QUOTED_WORD} {{end}}`);
  const variableName = (entry: string) => entry.split("=", 1)[0] ?? "";
  const kept = new Set(previous.env.map(variableName));
  const flags: string[] = [];
  if (previous.image !== current.image) flags.push("--image", shellWord(previous.image));
  else if (exactImage(previous) !== exactImage(current)) flags.push("--image", shellWord(exactImage(previous)));
  if (!isDeepStrictEqual(previous.command, current.command)) flags.push("--entrypoint", words("Command"));
  if (!isDeepStrictEqual(previous.args, current.args)) flags.push("--args", words("Args"));
  for (const added of current.env.map(variableName)) if (!kept.has(added)) flags.push("--env-rm", shellWord(added));
  for (const [index, entry] of previous.env.entries()) {
    if (!current.env.includes(entry)) flags.push("--env-add", stored(`{{index ${path}.Env ${index}}}`));
  }
  return flags;
}
