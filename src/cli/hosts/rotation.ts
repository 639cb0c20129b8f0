/** Replaces what a former manager knows: the join tokens and the CA's key. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { anything, bool, dict, int, struct } from "../../base/go-json.ts";
import { print } from "../follow.ts";
import { listNodes, readRoot, updateSpec, waitForSuccess } from "./swarm.ts";

export async function rotateTokens(manager: EngineAddress): Promise<void> {
  await updateSpec(manager, "/swarm", () => ({}), "&rotateWorkerToken=true&rotateManagerToken=true");
  print("Rotated the join tokens.");
}

const isStoreRestarting = async (via: EngineAddress, node: string): Promise<boolean> =>
  struct({ restarting: bool })(await call({ kind: "node", via, node }, { path: "/skein/v1/store" }), "").restarting;

/**
 * It does not just wait for a rotation that is under way, because the former manager may know that key too. It returns
 * once the managers have restarted their etcd in turn, so that the user's next step does not add a second outage.
 */
export async function rotateRoot(manager: EngineAddress, timeoutMs: number): Promise<void> {
  print("Rotating the CA.");
  await updateSpec(manager, "/swarm", ({ CAConfig }) => {
    const config = dict(anything)(CAConfig, "CAConfig");
    return { CAConfig: { ...config, ForceRotate: int(config.ForceRotate, "ForceRotate") + 1 } };
  });
  await waitForSuccess("the rotation of the CA", timeoutMs, async () => {
    const { trustRoot, isRotating } = readRoot(await call(manager, { path: "/swarm" }));
    if (isRotating) return "a node has not renewed its certificate; docker node ls shows whether one is down";
    for (const node of await listNodes(manager)) {
      if (node.trustRoot !== trustRoot) return `${node.name} still trusts the previous root`;
      if (node.isMember && (await isStoreRestarting(manager, node.id))) return `${node.name} is restarting its etcd`;
    }
    return undefined;
  });
}
