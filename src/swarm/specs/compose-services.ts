/** Advice for services that `skein deploy` has created. Their next deploy undoes any `docker service update`. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";

export const isComposeService = ({ spec }: Pick<Service, "spec">): boolean =>
  spec?.annotations?.labels["skein.compose.node"] !== undefined;

/** Completes an edit such as "add it to `ports`". */
export const composeAdvice = (edit: string): string => `${edit} in the Compose file, and run \`skein deploy\``;
