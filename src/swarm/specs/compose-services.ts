/** Advice for services that `skein deploy` has created. Their next deploy undoes any `docker service update`. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";

export const hasComposeLabel = (annotations: Task["serviceAnnotations"]): boolean =>
  annotations?.labels["skein.compose.node"] !== undefined;

export const isComposeService = ({ spec }: Pick<Service, "spec">): boolean => hasComposeLabel(spec?.annotations);

/** Completes an edit such as "add it to `ports`". */
export const composeAdvice = (edit: string): string => `${edit} in the Compose file, and run \`skein deploy\``;
