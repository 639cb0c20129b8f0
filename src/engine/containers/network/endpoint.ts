/** Looks up a container's endpoint in the network controller, the only place that stores it. */
import type { Endpoint } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../container.ts";
import type { NetworkUse } from "../record.ts";

/** Returns undefined if the container is not running. */
export const endpointOf = (ctx: EngineContext, { id }: Container, { networkId }: NetworkUse): Endpoint | undefined =>
  ctx.network.sandboxEndpoints(id).find((endpoint) => endpoint.networkId === networkId);
