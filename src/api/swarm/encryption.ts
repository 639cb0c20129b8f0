/** `/skein/v1/swarm/encryption`: reads and changes the swarm's default encryption. */
import { conflict, invalid } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { isDefaultEncryption, type SwarmEncryption } from "../../base/net/default-encryption.ts";
import { systemClock } from "../../base/time/clock.ts";
import {
  defaultEncryptionOf,
  unencryptedOverlays,
  wireguardDefaultObstacles,
} from "../../swarm/manager/deciding/overlay/default-encryption.ts";
import { probeEncryption } from "../../swarm/manager/deciding/overlay/encryption-probe.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

const encryptionBody = struct({ default: str });

const encryptionOfSwarm = (control: ControlApi): SwarmEncryption => ({
  default: defaultEncryptionOf(control.cluster()),
  unencrypted: unencryptedOverlays(control.networks())
    .map(({ spec }) => spec?.annotations?.name ?? "")
    .sort(),
});

async function requireWireguard(api: SwarmApi, control: ControlApi, signal: AbortSignal): Promise<void> {
  const nodes = control.nodes().filter(({ description }) => description);
  const context = { caller: (api.moveNodes ?? moveNodesOf)(control).caller, clock: api.clock ?? systemClock, signal };
  const known = wireguardDefaultObstacles(nodes);
  const problems = known.length > 0 ? known : await probeEncryption("wireguard", nodes, context);
  if (problems.length > 0)
    throw conflict(`WireGuard was not seen to work between all nodes, so nothing was changed: ${problems.join("; ")}`);
}

export function encryptionRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Returns the encryption of new overlay networks, and lists the existing ones that are not encrypted.
    swarmRoute("GET", "/skein/v1/swarm/encryption", () => json(encryptionOfSwarm(controlOf(api)))),

    // Sets the encryption of new overlay networks: `none`, or `wireguard` if a probe between the nodes passes.
    swarmRoute("POST", "/skein/v1/swarm/encryption", async (request) => {
      const { default: wanted } = await request.json(encryptionBody);
      if (!isDefaultEncryption(wanted)) throw invalid("default: expected wireguard or none");
      const control = controlOf(api);
      if (wanted === "wireguard") await requireWireguard(api, control, request.signal);
      if (wanted !== defaultEncryptionOf(control.cluster()))
        await control.setWireguardByDefault(wanted === "wireguard");
      return json(encryptionOfSwarm(control));
    }),
  ];
}
