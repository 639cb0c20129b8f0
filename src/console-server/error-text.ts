/** Words an engine's error for the page: without gRPC's prefixes, and with names in place of IDs. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { messageOf, SkeinError, withoutRpcPrefix } from "../base/errors.ts";
import { int, str, struct } from "../base/go-json.ts";

/** An ID after the word for its kind, as in "network ID is in use by service ID". */
const reference = /\b(service|network|node|secret|config|task):? ([a-z0-9]{25})\b/g;
const MAX_LOOKUPS = 8;
const LOOKUP_TIMEOUT_MS = 2_000;

const objectShape = struct({
  Name: str,
  Spec: struct({ Name: str }),
  Description: struct({ Hostname: str }),
  ServiceID: str,
  Slot: int,
});

async function lookUpName(target: EngineAddress, kind: string, id: string): Promise<string> {
  const found = await call(target, { path: `/${kind}s/${id}`, timeoutMs: LOOKUP_TIMEOUT_MS });
  const { Name, Spec, Description, ServiceID, Slot } = objectShape(found, "");
  if (kind === "task" && ServiceID) return `${await lookUpName(target, "service", ServiceID)}.${Slot || id}`;
  return Spec.Name || Name || Description.Hostname || id;
}

export async function describeError(target: EngineAddress, error: unknown): Promise<string> {
  let text = withoutRpcPrefix(messageOf(error));
  if (error instanceof SkeinError && error.code === "notFound") return text;
  const references = [...text.matchAll(reference)].slice(0, MAX_LOOKUPS);
  await Promise.all(
    references.map(async ([whole, kind = "", id = ""]) => {
      const name = await lookUpName(target, kind, id).catch(() => id);
      text = text.replaceAll(whole, () => whole.slice(0, -id.length) + name);
    }),
  );
  return text;
}
