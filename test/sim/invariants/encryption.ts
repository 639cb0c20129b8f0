/** The swarm's default encryption. `placementHolds` keeps tasks off the nodes that lack it. */
import type { Network } from "#proto/docker/swarmkit/objects_pb.js";
import type { Invariant } from "./observer.ts";

const optionsOf = (network: Network | undefined) => network?.spec?.driverConfig?.options ?? {};

export const overlaysGetTheDefaultEncryptionAndKeepIt: Invariant = (swarm, fail) =>
  swarm.cluster.changes.on((change) => {
    if (change.kind !== "network" || change.object.spec?.driverConfig?.name !== "overlay") return;
    const name = change.object.spec.annotations?.name;
    const { encrypted, "skein.encrypted": optOut } = optionsOf(change.object);
    if (change.action === "update" && encrypted !== optionsOf(change.old).encrypted)
      fail(`the encryption of ${name} has changed`);
    if (change.action !== "create") return;
    if (optOut !== undefined && encrypted !== undefined) fail(`${name} is encrypted although it has opted out`);
    if (swarm.view.all("cluster")[0]?.wireguardByDefault && (optOut ?? encrypted) === undefined)
      fail(`${name} is created without encryption`);
  });
