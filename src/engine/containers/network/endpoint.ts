/** What a container's networks gave it, asked of the network room, which alone keeps it. */
import type { Endpoint } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../container.ts";
import type { NetworkUse } from "../record.ts";

/** Undefined while it does not run. */
export const endpointOf = (ctx: EngineContext, { id }: Container, { networkId }: NetworkUse): Endpoint | undefined =>
  ctx.network.sandboxEndpoints(id).find((endpoint) => endpoint.networkId === networkId);
