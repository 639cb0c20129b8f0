/** Looks up a container's endpoint in the network controller, the only place that stores it. */
import type { Endpoint } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import type { NetworkUse } from "../../store/container-record.ts";

/** Returns undefined if the container is not running. */
export const endpointOf = (ctx: EngineContext, { id }: Container, { networkId }: NetworkUse): Endpoint | undefined =>
  ctx.network.sandboxEndpoints(id).find((endpoint) => endpoint.networkId === networkId);
