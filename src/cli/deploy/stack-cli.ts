/** Runs the stock `docker stack deploy` on a translated project. */
import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { valueAt } from "../../console/edit.ts";
import { isCliNotice } from "../../console/stacks/cli.ts";
import { withForcedUpdate } from "../../console/stacks/compare.ts";
import { type CliHandler, jsonResponse, listenerOf } from "../../console/stacks/endpoint.ts";
import type { DockerClients } from "./clients.ts";
import type { StackDraft } from "./translate/draft.ts";
import { extendServiceSpec, renderStackFile } from "./translate/stack-file.ts";
import { stoppedText } from "../../swarm/status/names.ts";

/**
 * Runs the CLI against a private socket whose requests go to `engine`, which either previews or applies them. Returns
 * the CLI's warnings. The services in `forced` get new tasks even if their specs are unchanged.
 */
export async function runStackCli(
  clients: DockerClients,
  stack: StackDraft,
  forced: readonly string[],
  engine: CliHandler,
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
    // The environment is empty, because the CLI would use it to fill in a service's variables that have no value.
    const { stderr } = await clients.run([`--host=unix://${socket}`, ...deploy, stack.project.name], { env: {} });
    // The deploy starts the stopped services afterwards.
    return stderr.split("\n").filter((line) => !isCliNotice(line) && !line.endsWith(stoppedText));
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

/** Acknowledges the updates of the named services without applying them, and passes all other requests to `engine`. */
export function withoutUpdates(services: readonly string[], engine: CliHandler): CliHandler {
  return async (request) => {
    const isUpdate = /^\/services\/[^/]+\/update$/.test(request.path);
    const isSkipped = isUpdate && services.includes(String(valueAt(request.body, ["Name"])));
    return isSkipped ? jsonResponse({}) : await engine(request);
  };
}
