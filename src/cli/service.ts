/** `skein service`: service operations that the Docker CLI has no command for. */
import { Command } from "commander";
import { invalid } from "../base/errors.ts";
import { call, targetOf } from "../base/engine-client.ts";
import type { ReleaseView } from "../diagnostics/inspect/types.ts";
import { storageName } from "../swarm/storage.ts";

export function serviceCommand(): Command {
  const command = new Command("service").description("manage services that are pinned to the nodes of their volumes");
  command
    .command("release <task>")
    .description("let SERVICE.SLOT start on another node, without the data in its volumes (label skein.placement.stay)")
    .option("-H, --host <socket>", "manager to connect to (default: DOCKER_HOST, or the local engine)")
    .action(async (task: string, options: { host?: string }) => {
      const [, service, slot] = /^([^.]+)\.(\d+)(?:\.[a-z0-9]+)?$/.exec(task) ?? [];
      if (service === undefined) throw invalid(`expected SERVICE.SLOT as docker service ps shows it, not '${task}'`);
      const path = `/skein/v1/services/${encodeURIComponent(service)}/release?slot=${slot}`;
      const { released } = (await call(targetOf(options.host, process.env), { method: "POST", path })) as ReleaseView;
      for (const pin of released) {
        process.stdout.write(
          `released ${pin.service}.${pin.slot}; ${storageName(pin.source)} remains on ${pin.node}\n`,
        );
      }
    });
  return command;
}
