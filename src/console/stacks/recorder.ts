/** An engine for previews: reads go to the real one, and writes are recorded as if they had succeeded. */
import { list, str, struct } from "../../base/go-json.ts";
import { swarmId } from "../../base/id.ts";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { valueAt } from "../edit.ts";
import { type CliHandler, forwardTo, jsonResponse } from "./endpoint.ts";

export interface RecordedService {
  readonly name: string;
  /** The spec as the CLI sent it, which refers to networks by name. */
  readonly spec: unknown;
  /** The API version of the request, such as "/v1.41". */
  readonly prefix: string;
}

/** A secret or config that would be created, or get new content. */
export interface RecordedContent {
  readonly kind: "secret" | "config";
  readonly name: string;
  /** The id of the present version. */
  readonly replaces: string | undefined;
  /** A placeholder for the ID that the object would get. The page shows its first eight characters, "upcoming". */
  readonly id: string;
}

export interface Recording {
  readonly networks: string[];
  readonly contents: RecordedContent[];
  readonly services: RecordedService[];
}

const named = struct({ Name: str });
const listed = list((value: unknown) => value);

export function recorder(target: EngineAddress): { recording: Recording; handle: CliHandler } {
  const recording: Recording = { networks: [], contents: [], services: [] };
  const forward = forwardTo(target);

  /** Adds the recorded secrets or configs to the engine's list, because the CLI looks them up after writing them. */
  async function listing(kind: RecordedContent["kind"], ...[request]: Parameters<CliHandler>) {
    const response = await forward(request);
    if (response.status !== 200) return response;
    const own = recording.contents.filter((content) => content.kind === kind);
    const stored = listed(JSON.parse(response.body), "").filter(
      (object) => !own.some(({ replaces }) => replaces === valueAt(object, ["ID"])),
    );
    return jsonResponse([...stored, ...own.map(({ id, name }) => ({ ID: id, Spec: { Name: name } }))]);
  }

  const handle: CliHandler = async (request) => {
    const [, collection = "", id = ""] = request.path.split("/");
    const kind = collection === "secrets" ? "secret" : "config";
    const isContent = collection === "secrets" || collection === "configs";
    if (request.method === "GET") return isContent && id === "" ? listing(kind, request) : forward(request);
    const { Name: name } = named(request.body, "");
    const isNew = id === "create";
    if (collection === "networks") recording.networks.push(name);
    else if (isContent) {
      const path = `/skein/v1/${collection}/${id}/plan`;
      const isChanged = isNew || valueAt(await call(target, { method: "POST", path, body: request.body }), ["changed"]);
      if (isChanged)
        recording.contents.push({ kind, name, replaces: isNew ? undefined : id, id: `upcoming${swarmId()}` });
    } else recording.services.push({ name, spec: request.body, prefix: /^\/v[\d.]+/.exec(request.url)?.[0] ?? "" });
    return jsonResponse(isNew ? { ID: name } : {}, isNew ? 201 : 200);
  };
  return { recording, handle };
}
