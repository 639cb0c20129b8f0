/** What should be in a namespace: a function of the state and nothing else. */
import { planHost } from "./host.ts";
import { planOverlay } from "./overlay.ts";
import { planSandbox, sandboxTables } from "./sandbox.ts";
import type { NamespacePlan } from "./types.ts";
import { WIREGUARD_KEY } from "./wireguard.ts";
import { planWireguard } from "./wireguard-netns.ts";
import { encryptedBy, type PlanInputs } from "./inputs.ts";
import type { NamespaceKey } from "../state.ts";

/** For who brings only tables up to date: of a sandbox the rest stays that of `last`. A service's change concerns hundreds. */
export function planForTables(world: PlanInputs, key: NamespaceKey, last?: NamespacePlan): NamespacePlan | undefined {
  const sandbox = key.startsWith("sandbox/") ? world.sandboxes.get(idIn(key)) : undefined;
  if (!last || !sandbox?.path) return planOf(world, key);
  return { ...last, tables: sandboxTables(world, sandbox, world.discovered.sandboxExtras(sandbox)) };
}

const idIn = (key: NamespaceKey): string => key.slice(key.indexOf("/") + 1);

/** Undefined for a namespace that should not be there. */
export function planOf(world: PlanInputs, key: NamespaceKey): NamespacePlan | undefined {
  const { discovered, networks, sandboxes } = world;
  if (key === "host") return planHost(world, discovered.hostTables(), discovered.hostSysctls(), discovered.hostIpsec());
  if (key === WIREGUARD_KEY) {
    const wireguard = discovered.wireguard();
    return wireguard && planWireguard(wireguard, encryptedBy(world, "wireguard"), world);
  }
  const id = idIn(key);
  if (key.startsWith("overlay/")) {
    const network = networks.get(id);
    return network && planOverlay(world, network, discovered.remotePeers(id));
  }
  const sandbox = sandboxes.get(id);
  return sandbox?.path ? planSandbox(world, sandbox, discovered.sandboxExtras(sandbox)) : undefined;
}
