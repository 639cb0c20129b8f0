/** `/skein/v1/alerts`: the receivers to which the leader posts problems. */
import { str, struct } from "../../base/go-json.ts";
import type { AlerterOptions } from "../../diagnostics/alerts/alerter.ts";
import { addReceiver, listReceivers, removeReceiver, testReceiver } from "../../diagnostics/alerts/receivers.ts";
import type { AlertReceiverList } from "../../diagnostics/alerts/types.ts";
import { empty, json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

const newReceiver = struct({ url: str, format: str });

export function alertRoutes(api: SwarmApi, send: AlerterOptions["send"]): ApiRoute[] {
  return [
    // Lists the receivers of alerts, without their URLs.
    swarmRoute("GET", "/skein/v1/alerts", () =>
      json({ receivers: listReceivers(controlOf(api)) } satisfies AlertReceiverList),
    ),

    // Adds a receiver. `format` is json, slack, discord, ntfy or heartbeat; by default, the host of `url` decides.
    swarmRoute("POST", "/skein/v1/alerts", async (request) => {
      const { url, format } = await request.json(newReceiver);
      return json(await addReceiver(controlOf(api), url, format));
    }),

    // Sends a test message, or a heartbeat, from this manager.
    swarmRoute("POST", "/skein/v1/alerts/:id/test", async ({ params }) =>
      json(await testReceiver(controlOf(api), params.id, send)),
    ),

    // Removes a receiver.
    swarmRoute("DELETE", "/skein/v1/alerts/:id", async ({ params }) => {
      await removeReceiver(controlOf(api), params.id);
      return empty(204);
    }),
  ];
}
