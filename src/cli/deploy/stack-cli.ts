/** Runs the stock `docker stack deploy` on a translated project. */
import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { valueAt } from "../../base/collections/object.ts";
import { type CliHandler, isCliNotice, listenerOf } from "../../base/stacks/endpoint.ts";
import { withForcedUpdate } from "../../base/stacks/specs.ts";
import type { DockerClients } from "./clients.ts";
import type { ImageFlags } from "./pull-policy.ts";
import type { StackDraft } from "./translate/draft.ts";
import { extendServiceSpec, renderStackFile } from "./translate/stack-file.ts";

/**
 * Runs the CLI against a private socket whose requests go to `engine`. Returns the CLI's warnings. The services in
 * `forced` get new tasks even if their specs are unchanged.
 */
export async function runStackCli(
  clients: DockerClients,
  stack: StackDraft,
  forced: readonly string[],
  engine: CliHandler,
  { withRegistryAuth }: ImageFlags,
): Promise<string[]> {
  for (const [name, content] of stack.inlineFiles) clients.writeFile(name, content);
  const file = clients.writeFile("stack.yaml", renderStackFile(stack));
  const socket = join(clients.scratch, "api");
  const server = createServer(
    listenerOf((request) => {
      const hasSpec = request.method === "POST" && request.path.startsWith("/services/");
      if (!hasSpec) return engine(request);
      const spec = extendServiceSpec(request.body, stack);
      const isForced = forced.includes(String(valueAt(spec, ["Name"])));
      return engine({ ...request, body: isForced ? withForcedUpdate(spec) : spec });
    }),
  );
  await once(server.listen(socket), "listening");
  try {
    const deploy = ["stack", "deploy", "--detach", "--resolve-image=never", `--compose-file=${file}`];
    if (withRegistryAuth) deploy.push("--with-registry-auth");
    const env = withRegistryAuth ? environmentForCredentials(stack) : {};
    const { stderr } = await clients.run([`--host=unix://${socket}`, ...deploy, stack.project.name], { env });
    return stderr.split("\n").filter((line) => !isCliNotice(line));
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

/**
 * Credential helpers need the user's environment. The CLI otherwise gets none, because it would use it to fill in a
 * service's variables that have no value.
 */
function environmentForCredentials({ services }: StackDraft): NodeJS.ProcessEnv {
  const isUnset = (name: string) =>
    services.some(({ source: { environment } }) => name in environment && environment[name] === undefined);
  const selectsEngine = (name: string) => /^DOCKER_(?:HOST|CONTEXT|TLS|CERT_PATH|API_VERSION)/.test(name);
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !isUnset(name) && !selectsEngine(name)));
}
