/** `skein alerts`: manages the receivers to which the leader posts problems. */
import { Command, Option } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import { count } from "../base/text.ts";
import type { AlertReceiverList, AlertReceiverView, AlertTest } from "../diagnostics/alerts/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print, printJson } from "./follow.ts";
import { writeStdout } from "./output.ts";
import { readSecret } from "./secret-input.ts";
import { table } from "./show/table.ts";

const PATH = "/skein/v1/alerts";

/** Also gives a clear error if the engine is Docker or an older Skein. */
const list = async (target: EngineAddress) => (await engineRequest(target, PATH)) as AlertReceiverList;

const receiverText = ({ id, format, host }: AlertReceiverView) => `${id} (${format}, ${host})`;

async function add(url: string | undefined, flags: EngineFlags & { format?: string; heartbeat?: string }) {
  if (url === undefined && flags.heartbeat === undefined) throw invalid("give a URL, --heartbeat URL, or both");
  if (url === undefined && flags.format) throw invalid("--format applies to the URL for messages, not to --heartbeat");
  if (url === "-" && flags.heartbeat === "-") throw invalid("only one URL can be read from standard input");
  const target = engineOf(flags);
  await list(target);
  for (const [given, format] of [
    [url, flags.format],
    [flags.heartbeat, "heartbeat"],
  ]) {
    if (given === undefined) continue;
    const body = { url: given === "-" ? await readSecret("URL: ") : given, format };
    print(`added ${receiverText((await call(target, { method: "POST", path: PATH, body })) as AlertReceiverView)}`);
  }
}

async function test(id: string | undefined, flags: EngineFlags) {
  const target = engineOf(flags);
  const receivers = (await list(target)).receivers.filter((receiver) => id === undefined || receiver.id === id);
  if (receivers.length === 0)
    throw invalid(id ? "no receiver has this ID; see `skein alerts ls`" : "no receivers; run `skein alerts add URL`");
  for (const receiver of receivers) {
    const result = (await call(target, { method: "POST", path: `${PATH}/${receiver.id}/test` })) as AlertTest;
    print(`${receiverText(receiver)}: ${result.delivered ? "delivered" : `failed: ${result.error}`}`);
    if (!result.delivered) process.exitCode = 1;
  }
}

export function alertsCommand(): Command {
  const command = new Command("alerts").description("post lasting problems to a chat or webhook");
  const subcommand = (usage: string, description: string) =>
    command
      .command(usage)
      .description(description)
      .option(...hostOption)
      .option(...contextOption);
  const format = new Option("--format <format>", "the form of the messages (default: by the URL's host, or json)");
  subcommand("add [url]", "post problems that last two minutes to a URL; - reads it from standard input")
    .addOption(format.choices(["json", "slack", "discord", "ntfy"]))
    .option("--heartbeat <url>", "call this URL of an outside monitor every minute while the swarm has a leader")
    .action(add);
  subcommand("ls", "list the receivers and their failed deliveries")
    .option("--json", "print JSON")
    .action(async (flags: EngineFlags & { json?: boolean }) => {
      const all = await list(engineOf(flags, "read"));
      const rows = all.receivers.map(({ id, format, host, queued, failures, error }) => {
        return [id, format, host, String(queued), failures > 0 ? `${count(failures, "failed attempt")}: ${error}` : ""];
      });
      if (flags.json) printJson(all);
      else writeStdout(table(["ID", "FORMAT", "HOST", "QUEUED", "ERROR"], rows) || "no receivers\n");
    });
  subcommand("test [id]", "send a test message to one receiver, or to all").action(test);
  subcommand("rm <id...>", "remove receivers").action(async (ids: string[], flags: EngineFlags) => {
    const target = engineOf(flags);
    const { receivers } = await list(target);
    if (!ids.every((id) => receivers.some((receiver) => receiver.id === id)))
      throw invalid("no receiver has this ID; see `skein alerts ls`");
    for (const id of new Set(ids)) {
      await call(target, { method: "DELETE", path: `${PATH}/${id}` });
      print(`removed ${id}`);
    }
  });
  return command;
}
