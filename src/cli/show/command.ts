/** `skein show`: read-only inspection of an engine. */
import { Command } from "commander";
import { messageOf, notFound } from "../../base/errors.ts";
import { engineRequest } from "../../base/engine-client.ts";
import type { NamedGossip, ShownNetwork, PortView, ServiceView, StatusView } from "../../diagnostics/inspect/types.ts";
import type { NetworkInfo } from "../../network/inspect/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "../engine-selection.ts";
import { withOldCopies } from "../service-list.ts";
import {
  gossipText,
  networksText,
  networkText,
  onePortText,
  portsText,
  servicesText,
  serviceText,
  statusText,
} from "./text.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { withPrintableLines } from "../../base/quoting.ts";
import { isObject } from "../../base/collections/object.ts";

interface ShowOptions extends EngineFlags {
  readonly json?: boolean;
}

const printStatus = (options: ShowOptions) =>
  print<StatusView>(options, "status", (view) => statusText(view, Date.now()));

export function statusCommand(): Command {
  return new Command("status")
    .description("summarize an engine and its swarm; the same as skein show")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .action(printStatus);
}

export function showCommand(): Command {
  const show = new Command("show")
    .description("inspect an engine: desired state, kernel state and gossip")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .allowExcessArguments()
    .action((options: ShowOptions, command: Command) => {
      const [word] = command.args;
      if (word !== undefined) command.error(`error: unknown command '${word}'`);
      return printStatus(options);
    });
  const add = (usage: string, description: string) =>
    show
      .command(usage)
      .description(description)
      .option(...hostOption)
      .option(...contextOption)
      .option("--json", "print JSON");
  /** Merges in the options of `show`, which also apply to its subcommands. */
  const mergedOptions = (options: ShowOptions, command: Command): ShowOptions => ({
    ...(command.parent?.opts<ShowOptions>() ?? {}),
    ...options,
  });

  add("networks", "list the networks on this node").action((options: ShowOptions, command: Command) =>
    print<ShownNetwork[]>(mergedOptions(options, command), "networks", networksText),
  );
  add("network <name>", "show a network's hosts, endpoints, drift and repairs").action(
    (name: string, options: ShowOptions, command: Command) =>
      print<NetworkInfo>(mergedOptions(options, command), `networks/${encodeURIComponent(name)}`, (view) =>
        networkText(view, Date.now()),
      ),
  );
  add("gossip", "show gossip members, key IDs, queues and dropped messages").action(
    (options: ShowOptions, command: Command) =>
      print<NamedGossip>(mergedOptions(options, command), "gossip", gossipText),
  );
  add("services", "list the services for which this node has backends").action(
    (options: ShowOptions, command: Command) =>
      print<ServiceView[]>(mergedOptions(options, command), "services", servicesText),
  );
  add("service <name>", "show a service's VIPs, ports and backends on this node, and on a manager its data").action(
    (name: string, options: ShowOptions, command: Command) => printService(mergedOptions(options, command), name),
  );
  add("ports", "list the published ports of this node").action((options: ShowOptions, command: Command) =>
    print<PortView[]>(mergedOptions(options, command), "ports", portsText),
  );
  add("port <port>", "show the backends and packet path of a published port, such as 8080 or 53/udp").action(
    (port: string, options: ShowOptions, command: Command) =>
      print<PortView[]>(mergedOptions(options, command), `ports/${port}`, (views) => {
        if (views.length === 0) throw notFound(`nothing is published at port ${port} of this node`);
        return views.map(onePortText).join("\n");
      }),
  );
  return show;
}

async function printService(options: ShowOptions, name: string): Promise<void> {
  const target = engineOf(options, "read");
  const view = (await engineRequest(target, `/skein/v1/services/${encodeURIComponent(name)}`)) as ServiceView;
  // Unlike the view, the list of old copies needs a quorum, so its failure is only a warning.
  const list = await withOldCopies(target, view.id, view.slots ?? []).catch((error) => {
    writeStderr(`skein: old copies are not listed: ${messageOf(error)}\n`);
  });
  const complete = { ...view, ...(view.slots && list) };
  writeStdout(options.json ? `${JSON.stringify(complete, null, 2)}\n` : serviceText(withPrintableLines(complete)));
}

/** Fetches and prints a view. The response is not validated, because the engine and the CLI share its type. */
async function print<T>(options: ShowOptions, path: string, text: (view: T) => string): Promise<void> {
  const view = await engineRequest(engineOf(options, "read"), `/skein/v1/${path}`);
  writeStdout(options.json ? `${JSON.stringify(view, null, 2)}\n` : text(printableView(view) as T));
}

/** Escapes a view's texts except its warnings, which the engine has already escaped and which may have two lines. */
function printableView(view: unknown): unknown {
  return isObject(view) ? { ...withPrintableLines(view), warnings: view.warnings } : withPrintableLines(view);
}
