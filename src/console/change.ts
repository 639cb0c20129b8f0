/** Changes, each in two steps with the same words: what the engine's planner says of it, then the doing. */
import { invalid, SkeinError } from "../base/errors.ts";
import { call, type EngineAddress } from "./client.ts";
import { edited, parseEdits, valueAt } from "./edit.ts";
import { record } from "./audit.ts";
import { type Kind, roleForSpec, describeChange } from "./permissions.ts";
import { type PageRequest, type ConsoleRoute, json, route } from "./routes.ts";

const forceUpdatePath = ["TaskTemplate", "ForceUpdate"];
/** The managers write to a service themselves while it is updated: read anew and try again. */
const TRIES = 4;

interface Read {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: unknown;
  readonly Description?: { readonly Hostname?: string };
}

type Act = "edit" | "force" | "rollback";

interface Wish {
  readonly act: Act;
  readonly edits: ReturnType<typeof parseEdits>;
}

function wishOf({ body }: PageRequest): Wish {
  const given = typeof body === "object" && body !== null ? (body as Record<string, unknown>) : {};
  const act = given.act ?? "edit";
  if (act !== "edit" && act !== "force" && act !== "rollback") throw invalid("act: edit, force or rollback");
  const edits = parseEdits(given.edits);
  if ((act === "edit") !== edits.length > 0)
    throw invalid(act === "edit" ? "nothing to change" : `${act} takes no edits`);
  return { act, edits };
}

function specOf({ Spec }: Read, { act, edits }: Wish): unknown {
  if (act === "rollback") return Spec;
  if (act === "edit") return edited(Spec, edits);
  const count = valueAt(Spec, forceUpdatePath);
  return edited(Spec, [{ path: forceUpdatePath, from: count, to: Number(count ?? 0) + 1 }]);
}

const nameOf = ({ Description, ID, Spec }: Read): string =>
  String(valueAt(Spec, ["Name"]) || Description?.Hostname || ID);

const typeOf = { services: "service", nodes: "node" } as const;
const actions = { edit: "update", force: "restart", rollback: "rollback" } as const;

export function changeRoutes(target: EngineAddress): ConsoleRoute[] {
  const at = (kind: Kind, id: string | undefined) => `/${kind}/${encodeURIComponent(id ?? "")}`;

  async function send(kind: Kind, asked: PageRequest, plan: boolean): Promise<unknown> {
    const wish = wishOf(asked);
    const { signal } = asked;
    for (let tries = 1; ; tries++) {
      const found = (await call(target, { path: at(kind, asked.params.id), signal })) as Read;
      const spec = specOf(found, wish);
      asked.require(roleForSpec(kind, found.Spec, spec));
      const query = new URLSearchParams({ version: String(found.Version.Index) });
      if (wish.act === "rollback") query.set("rollback", "previous");
      const where = plan ? `/skein/v1${at(kind, found.ID)}/plan` : `${at(kind, found.ID)}/update`;
      try {
        // Not given up with the page's request: what is on its way to the managers happens.
        const answer = await call(target, { method: "POST", path: `${where}?${query}`, body: spec });
        const deed = { type: typeOf[kind], action: actions[wish.act], id: found.ID, name: nameOf(found) };
        if (!plan) await record(target, asked.person, { ...deed, change: describeChange(wish.edits) });
        return answer;
      } catch (error) {
        const isLate = error instanceof SkeinError && error.message.includes("out of sequence");
        if (!isLate || tries === TRIES) throw error;
      }
    }
  }

  const both = (kind: Kind) => [
    // What it is that changes may take more.
    route("operate", "POST", `/api/${kind}/:id/plan`, async (asked) => json(await send(kind, asked, true))),
    route("operate", "POST", `/api/${kind}/:id/apply`, async (asked) => json(await send(kind, asked, false))),
    route("own", "POST", `/api/${kind}/:id/remove`, async ({ params, person }) => {
      const found = (await call(target, { path: at(kind, params.id) })) as Read;
      const answer = await call(target, { method: "DELETE", path: at(kind, found.ID) });
      await record(target, person, { type: typeOf[kind], action: "remove", id: found.ID, name: nameOf(found) });
      return json(answer);
    }),
  ];
  return [...both("services"), ...both("nodes")];
}
