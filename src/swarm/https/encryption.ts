/** Decides whether the proxy's network is encrypted: as the swarm's default says, or else with a method that passes. */
import { encryptionNames, type RequiredEncryption } from "../manager/deciding/overlay/encryption.ts";
import { probeEncryption } from "../manager/deciding/overlay/encryption-probe.ts";
import { hasFeature } from "../specs/features.ts";
import type { HttpsManager } from "./context.ts";

export async function chooseEncryption(
  manager: HttpsManager,
): Promise<{ encryption?: RequiredEncryption; reason: string }> {
  const { control } = manager;
  if (control.cluster().wireguardByDefault) return { encryption: "wireguard", reason: "" };
  const nodes = control.nodes().filter((node) => hasFeature(node, "https"));
  // Without the default, no probe would stop a later node whose port is blocked.
  if (nodes.length < 2) return { reason: "there is no second node with which to try encryption" };
  const reasons: string[] = [];
  for (const method of ["wireguard", "esp"] as const) {
    const problems = await probeEncryption(method, nodes, manager);
    if (problems.length === 0) return { encryption: method, reason: "" };
    reasons.push(`${encryptionNames[method]}: ${problems.join(", and ")}`);
  }
  return { reason: reasons.join("; ") };
}
