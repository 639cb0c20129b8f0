/** Streams the log lines of services, nodes and tasks for the page. */
import { call, type EngineAddress, lines } from "../base/engine-client.ts";
import { SkeinError } from "../base/errors.ts";
import { list, str, struct } from "../base/go-json.ts";

const servicesShape = list(struct({ ID: str, Spec: struct({ Name: str }) }));
const selectors = ["service", "node", "task"];

/** `query` has the engine's parameters. Without a selector it selects every service. A removed service is left out. */
export async function* serviceLines(target: EngineAddress, query: URLSearchParams, signal: AbortSignal) {
  const listServices = async () => servicesShape(await call(target, { path: "/services", signal }), "");
  const read = () => lines(target, `/skein/v1/logs?${query}`, signal);
  const hasSelector = () => selectors.some((name) => query.has(name));
  if (!hasSelector()) for (const { ID } of await listServices()) query.append("service", ID);
  try {
    if (hasSelector()) yield* read();
  } catch (error) {
    if (!(error instanceof SkeinError && error.code === "notFound")) throw error;
    const known = new Set((await listServices()).flatMap(({ ID, Spec }) => [ID, Spec.Name]));
    const missing = query.getAll("service").filter((name) => !known.has(name));
    for (const name of missing) query.delete("service", name);
    if (missing.length === 0 || !hasSelector()) throw error;
    for (const name of missing) yield { warning: `service ${name} not found` };
    yield* read();
  }
}
