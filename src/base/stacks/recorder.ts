/** An engine for `docker stack deploy`: reads go to the real one, and writes are recorded as if they had succeeded. */
import { valueAt } from "../collections/object.ts";
import type { EngineAddress } from "../engine-client.ts";
import { anything, list, str, struct } from "../go-json.ts";
import { type CliHandler, type CliRequest, forwardTo, jsonResponse } from "./endpoint.ts";
import { fingerprintOf } from "./specs.ts";
import type { ContentKind } from "./types.ts";

interface RecordedWrite {
  readonly name: string;
  readonly spec: unknown;
}

export interface RecordedContent extends RecordedWrite {
  readonly kind: ContentKind;
  /** Stands for the ID that the object has after the write. The console shows its first eight characters, "upcoming". */
  readonly placeholder: string;
}

/** Its spec refers to networks by name, and to the recorded secrets and configs by their placeholders. */
export interface RecordedService extends RecordedWrite {
  readonly registryAuth: string | undefined;
  /** The URL of the CLI's failed lookup of the image. The managers choose the image differently after one. */
  readonly failedLookup: string | undefined;
}

export interface Recording {
  /** The API version of the requests, such as "/v1.41". */
  prefix: string;
  readonly networks: RecordedWrite[];
  readonly contents: RecordedContent[];
  readonly services: RecordedService[];
}

const kinds: Readonly<Record<string, ContentKind>> = { secrets: "secret", configs: "config" };

export function recorder(target: EngineAddress): { recording: Recording; handle: CliHandler } {
  const recording: Recording = { prefix: "", networks: [], contents: [], services: [] };
  const forward = forwardTo(target);
  // The CLI looks up an image just before it sends the service.
  let failedLookup: string | undefined;

  /** Adds the recorded secrets or configs to the engine's list, because the CLI looks them up after writing them. */
  async function listing(kind: ContentKind, request: CliRequest) {
    const response = await forward(request);
    if (response.status !== 200) return response;
    const own = recording.contents.filter((content) => content.kind === kind);
    const stored = list(anything)(JSON.parse(response.body), "").filter(
      (object) => !own.some(({ name }) => name === valueAt(object, ["Spec", "Name"])),
    );
    return jsonResponse([
      ...stored,
      ...own.map(({ placeholder, name }) => ({ ID: placeholder, Spec: { Name: name } })),
    ]);
  }

  const handle: CliHandler = async (request) => {
    const [, collection = "", id = ""] = request.path.split("/");
    const kind = kinds[collection];
    if (request.method === "GET") {
      const response = await (kind && id === "" ? listing(kind, request) : forward(request));
      if (collection === "distribution") failedLookup = response.status === 200 ? undefined : request.url;
      return response;
    }
    const { body: spec, registryAuth } = request;
    const { Name: name } = struct({ Name: str })(spec, "");
    recording.prefix = /^\/v[\d.]+/.exec(request.url)?.[0] ?? "";
    if (collection === "networks") recording.networks.push({ name, spec });
    else if (kind) {
      const placeholder = `upcoming${fingerprintOf([kind, name]).slice(0, 17)}`;
      recording.contents.push({ kind, name, spec, placeholder });
    } else {
      recording.services.push({ name, spec, registryAuth, failedLookup });
      failedLookup = undefined;
    }
    return id === "create" ? jsonResponse({ ID: name }, 201) : jsonResponse({});
  };
  return { recording, handle };
}
