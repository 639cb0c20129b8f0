/** Reads what `skein hosts` needs to know about the swarm's services. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { anything, bool, dict, int, list, optional, str, struct } from "../../base/go-json.ts";
import { ONE_OFF_LABEL, STACK_LABEL } from "../../base/policy/identity.ts";
import { prerequisitesIn } from "../../swarm/specs/start-order.ts";
import { DEPLOY_NODE_LABEL } from "../deploy/translate/inputs.ts";

const serviceShape = struct({
  ID: str,
  Spec: struct({
    Name: str,
    Labels: dict(str),
    Mode: struct({
      Replicated: optional(struct({ Replicas: int })),
      ReplicatedJob: optional(dict(anything)),
      GlobalJob: optional(dict(anything)),
    }),
    UpdateConfig: struct({ Order: str }),
    TaskTemplate: struct({
      ContainerSpec: struct({ Env: list(str), Mounts: list(struct({ Type: str, Source: str, ReadOnly: bool })) }),
      Placement: struct({ Constraints: list(str) }),
      RestartPolicy: struct({ Condition: str }),
    }),
  }),
});

export type ListedService = ReturnType<typeof listedService>;

export function listedService(document: unknown) {
  const { ID, Spec } = serviceShape(document, "");
  const { Labels, Mode, TaskTemplate } = Spec;
  const mounts = TaskTemplate.ContainerSpec.Mounts;
  return {
    id: ID,
    name: Spec.Name,
    stack: Labels[STACK_LABEL] ?? "",
    after: prerequisitesIn(Labels),
    access: Labels["skein.volume.access"] ?? "none",
    schedule: Labels["skein.schedule"] ?? "",
    isCompose: DEPLOY_NODE_LABEL in Labels,
    isOneOff: ONE_OFF_LABEL in Labels,
    isJob: Boolean(Mode.ReplicatedJob ?? Mode.GlobalJob),
    replicas: Mode.Replicated?.Replicas,
    startsFirst: Spec.UpdateConfig.Order === "start-first",
    restarts: TaskTemplate.RestartPolicy.Condition !== "none",
    /** The backup that a restore job is set to, by the convention of docs/backups.md. */
    snapshot: TaskTemplate.ContainerSpec.Env.flatMap((entry) => /^SNAPSHOT=(?!latest$)(.+)/.exec(entry)?.[1] ?? [])[0],
    constraints: TaskTemplate.Placement.Constraints,
    writtenVolumes: mounts.flatMap(({ Type, Source, ReadOnly }) => (Type === "volume" && !ReadOnly ? Source : [])),
    hostPaths: mounts.flatMap(({ Type, Source }) => (Type === "bind" ? Source : [])),
  };
}

export const listSwarmServices = async (manager: EngineAddress): Promise<ListedService[]> =>
  list(listedService)(await call(manager, { path: "/services" }), "");

/** The constraint that ties a service to this node. */
export function constraintNaming({ constraints }: ListedService, { id, name }: { id: string; name?: string }) {
  const naming = [`node.id==${id}`, ...(name ? [`node.hostname==${name}`] : [])].map((text) => text.toLowerCase());
  return constraints.find((text) => naming.includes(text.replace(/\s/g, "").toLowerCase()));
}
