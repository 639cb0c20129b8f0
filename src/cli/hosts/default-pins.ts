/** What `skein hosts upgrade` says about the services that an upgrade will pin. */
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { serviceSpec, serviceSpecToProto } from "../../api/swarm/convert/service.ts";
import { call } from "../../base/engine-client.ts";
import { list, str, struct } from "../../base/go-json.ts";
import { announceDirectoryPins } from "../../swarm/manager/deciding/volumes/pins/announcement.ts";
import { schemaVersionAfter } from "../../swarm/specs/schema-version.ts";
import type { ExistingSwarm, ListedNode } from "./swarm.ts";

const serviceList = list(struct({ ID: str, Spec: serviceSpec }));

/** Returns no lines if every manager has these pins already. */
export async function defaultPinLines(
  swarm: Pick<ExistingSwarm, "manager"> & { nodes: readonly Pick<ListedNode, "isManager" | "schemaVersion">[] },
): Promise<string[]> {
  const isDue = swarm.nodes.some((node) => node.isManager && node.schemaVersion < schemaVersionAfter("databases"));
  if (!isDue) return [];
  const services = serviceList(await call(swarm.manager, { path: "/services" }), "").map(({ ID, Spec }) =>
    create(ServiceSchema, { id: ID, spec: serviceSpecToProto(Spec) }),
  );
  return announceDirectoryPins(services).flatMap(({ change, remedy }) => [
    `Once all managers are upgraded, ${change}`,
    `  To keep the earlier behaviour: ${remedy}.`,
  ]);
}
