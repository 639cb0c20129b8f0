/** Routes that remove a stack as `docker stack rm` does: its services, secrets, configs and networks. Volumes stay. */
import { conflict, messageOf, notFound, SkeinError } from "../base/errors.ts";
import { dict, list, str, struct } from "../base/go-json.ts";
import type { Clock } from "../base/time/clock.ts";
import { retryOnError } from "../base/time/repeat.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { outsideUsers, refuseIfUsed } from "./object-users.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import { STACK_LABEL } from "../base/policy/identity.ts";

/** The kinds of objects in a stack, in the order in which they are removed. */
const kinds = ["services", "secrets", "configs", "networks"] as const;
/** A network is in use until the managers have marked the tasks of the removed services for shutdown. */
const IN_USE_ATTEMPTS = 20;
const RETRY_MS = 250;

/** Networks have their name and labels at the top level, and the other kinds in their spec. */
const annotations = { Name: str, Labels: dict(str) };
const objectsShape = list(struct({ ID: str, ...annotations, Spec: struct(annotations) }));

export function stackRemovalRoutes(target: EngineAddress, clock: Clock): ConsoleRoute[] {
  async function objectsOf(stack: string) {
    const query = new URLSearchParams({ filters: JSON.stringify({ label: [`${STACK_LABEL}=${stack}`] }) });
    const lists = await Promise.all(
      kinds.map(async (kind) =>
        objectsShape(await call(target, { path: `/${kind}?${query}` }), "")
          .filter(({ Labels, Spec }) => (Spec.Labels[STACK_LABEL] ?? Labels[STACK_LABEL]) === stack)
          .map(({ ID, Name, Spec }) => ({ kind, id: ID, name: Spec.Name || Name })),
      ),
    );
    if (lists.flat().length === 0) throw notFound(`nothing found in stack: ${stack}`);
    return lists.flat();
  }

  /** Removes an object. Returns the error message if that fails. */
  async function remove(kind: string, id: string): Promise<string | undefined> {
    try {
      await retryOnError(() => call(target, { method: "DELETE", path: `/${kind}/${encodeURIComponent(id)}` }), {
        clock,
        delayMs: RETRY_MS,
        shouldRetry: (error, attempt) => messageOf(error).includes("in use by task") && attempt < IN_USE_ATTEMPTS,
      });
      return undefined;
    } catch (error) {
      return error instanceof SkeinError && error.code === "notFound" ? undefined : messageOf(error);
    }
  }

  return [
    consoleRoute("viewer", "GET", "/api/stacks/:name/contents", async ({ params: { name = "" } }) => {
      const objects = await objectsOf(name);
      const namesOf = (kind: string) => objects.filter((object) => object.kind === kind).map((object) => object.name);
      return pageJson(Object.fromEntries(kinds.map((kind) => [kind, namesOf(kind).sort()])));
    }),
    consoleRoute("viewer", "GET", "/api/stacks/:name/users", async ({ params: { name = "" }, signal }) =>
      pageJson(await outsideUsers(target, await objectsOf(name), signal)),
    ),
    consoleRoute("admin", "POST", "/api/stacks/:name/remove", async ({ params: { name = "" }, signal, user }) => {
      const objects = await objectsOf(name);
      refuseIfUsed(await outsideUsers(target, objects, signal));
      const removed: string[] = [];
      const failures: string[] = [];
      for (const object of objects) {
        const failure = await remove(object.kind, object.id);
        if (failure === undefined) removed.push(object.name);
        else failures.push(`failed to remove ${object.name}: ${failure}`);
      }
      const change = removed.join(", ").slice(0, 1_000);
      if (removed.length > 0)
        await recordAudit(target, user, { type: "stack", action: "remove", id: name, name, change });
      if (failures.length > 0) throw conflict([...failures, ...(change ? [`removed ${change}`] : [])].join("; "));
      return pageJson({});
    }),
  ];
}
