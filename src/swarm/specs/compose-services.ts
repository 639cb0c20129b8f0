/** Advice for services that `skein deploy` has created. Their next deploy undoes any `docker service update`. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";

const LABEL = "skein.compose.node";

export const isComposeService = ({ spec }: Pick<Service, "spec">): boolean =>
  spec?.annotations?.labels[LABEL] !== undefined;

export const isComposeTask = ({ serviceAnnotations }: Task): boolean => serviceAnnotations?.labels[LABEL] !== undefined;

/** Completes an edit such as "add it to `ports`". */
export const composeAdvice = (edit: string): string => `${edit} in the Compose file, and run \`skein deploy\``;

/** Whether `skein deploy` has made up the name, to keep each replica's anonymous volume. */
export const isDerivedVolumeName = (source: string): boolean => source.startsWith('{{if eq .Task.Slot "');
