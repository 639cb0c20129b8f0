/**
 * Defines the subcommands of `skein takeover`, which converts a host from Docker to Skein. Their implementation loads
 * most of the engine, so it has its own bundle.
 */
import { Command } from "commander";
import { collectValues } from "./repeated-option.ts";
import type { TakeoverOptions, TakeoverVerb } from "./takeover-actions.ts";

export function takeoverCommand(): Command {
  const command = new Command("takeover").description("convert this host from Docker to Skein in place, and back");
  const add = (verb: TakeoverVerb, description: string) =>
    command
      .command(verb)
      .description(description)
      .argument("[skeind-flags...]", "after --, the arguments of skeind; only for hosts without systemd")
      .option("-H, --host <socket>", "Docker's socket", "unix:///run/docker.sock")
      .action(async (flags: string[], options: TakeoverOptions) => {
        // The specifier is a variable, so that the bundler does not inline the module.
        const file = `./takeover-actions.${import.meta.url.endsWith(".ts") ? "ts" : "js"}`;
        const actions: typeof import("./takeover-actions.ts") = await import(file);
        await actions.act(verb, flags, options);
      });
  add("check", "list obstacles, the space needed and what will restart; changes nothing").option(
    "--json",
    "print JSON",
  );
  add("prepare", "copy Docker's images while it runs; can be repeated");
  for (const converting of [
    add("run", "replace Docker with Skein; containers on this host restart once"),
    add("back", "return to Docker with all changes; containers on this host restart once"),
  ]) {
    converting
      .option("-y, --yes", "do not ask for confirmation")
      .option("--accept", "proceed despite all findings that are marked confirm")
      .option("--accept-finding <id>", "proceed despite this one of them; can be repeated", collectValues);
  }
  add("finish", "list and remove Docker's files that the takeover has made obsolete").option(
    "-y, --yes",
    "do not ask for confirmation",
  );
  add("units", "on a Skein host, provide docker.service and read Docker's daemon.json; shows the changes first")
    .option("-y, --yes", "do not ask for confirmation")
    .option("--remove", "stop providing docker.service");
  return command;
}
