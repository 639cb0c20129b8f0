/** Finds what would prevent a removal, so that it is named before anything is removed. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { conflict } from "../base/errors.ts";
import { list, str, struct } from "../base/go-json.ts";
import { queryAcrossNodes } from "./node-queries.ts";

interface RemovedObject {
  readonly kind: "services" | "secrets" | "configs" | "networks";
  readonly id: string;
  readonly name: string;
}

const attachments = list(struct({ Target: str }));
const references = struct({ Secrets: list(struct({ SecretID: str })), Configs: list(struct({ ConfigID: str })) });
const taskTemplate = struct({ Networks: attachments, ContainerSpec: references });
const servicesShape = list(
  struct({ ID: str, Spec: struct({ Name: str, Networks: attachments, TaskTemplate: taskTemplate }) }),
);
const tasksShape = list(
  struct({
    NodeID: str,
    DesiredState: str,
    Spec: struct({ NetworkAttachmentSpec: struct({ ContainerID: str }), Networks: attachments }),
  }),
);
const containersShape = list(struct({ Id: str, Names: list(str) }));

interface User {
  readonly name: string;
  readonly uses: readonly string[];
}

/** The standalone containers on these networks. The managers know each by the task that attaches it. */
async function containersOn(target: EngineAddress, ids: ReadonlySet<string>, signal: AbortSignal): Promise<User[]> {
  const query = new URLSearchParams({ filters: JSON.stringify({ runtime: ["attachment"] }) });
  const tasks = tasksShape(await call(target, { path: `/tasks?${query}`, signal }), "").filter(
    ({ DesiredState, Spec }) => DesiredState === "running" && Spec.Networks.some(({ Target }) => ids.has(Target)),
  );
  if (tasks.length === 0) return [];
  const { nodes } = await queryAcrossNodes(target, {
    nodes: tasks.map(({ NodeID }) => NodeID),
    signal,
    run: async (get) => containersShape(await get("/containers/json?all=1"), ""),
  });
  return tasks.map(
    ({
      NodeID,
      Spec: {
        NetworkAttachmentSpec: { ContainerID },
        Networks,
      },
    }) => {
      const node = nodes.find(({ id }) => id === NodeID);
      const name = node?.value?.find(({ Id }) => Id === ContainerID)?.Names[0]?.slice(1) ?? ContainerID.slice(0, 12);
      return { name: `container ${name} on ${node?.name ?? NodeID}`, uses: Networks.map(({ Target }) => Target) };
    },
  );
}

/** Returns a sentence for each of the objects that a container, or a service that is not among them, uses. */
export async function outsideUsers(
  target: EngineAddress,
  objects: readonly RemovedObject[],
  signal: AbortSignal,
): Promise<string[]> {
  const ids = new Set(objects.map(({ id }) => id));
  const services = servicesShape(await call(target, { path: "/services", signal }), "")
    .filter(({ ID }) => !ids.has(ID))
    .map(({ Spec: { Name, Networks, TaskTemplate } }) => ({
      name: `service ${Name}`,
      uses: [
        ...[...Networks, ...TaskTemplate.Networks].map(({ Target }) => Target),
        ...TaskTemplate.ContainerSpec.Secrets.map(({ SecretID }) => SecretID),
        ...TaskTemplate.ContainerSpec.Configs.map(({ ConfigID }) => ConfigID),
      ],
    }));
  const users = [...services, ...(await containersOn(target, ids, signal))];
  return objects.flatMap(({ kind, id, name }) => {
    const names = users.flatMap((user) => (user.uses.includes(id) ? user.name : []));
    return names.length > 0 ? `The ${kind.slice(0, -1)} ${name} is used by ${names.join(", ")}.` : [];
  });
}

export function refuseIfUsed(users: readonly string[]): void {
  if (users.length > 0) throw conflict(`${users.join(" ")} Nothing was removed.`);
}
