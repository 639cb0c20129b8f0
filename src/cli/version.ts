/** `skein version`: the versions of this command and of its engine. */
import { Command } from "commander";
import { call, formatAddress } from "../base/engine-client.ts";
import { COMMIT, VERSION, VERSION_TEXT } from "../engine/version.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print, printJson } from "./follow.ts";

interface VersionJson {
  readonly Version: string;
  readonly GitCommit: string;
  readonly Platform?: { readonly Name: string };
  readonly Components?: readonly { readonly Name: string; readonly Version: string }[];
}

async function engineVersion(flags: EngineFlags) {
  const target = engineOf(flags, "read");
  const { Version, GitCommit, Platform, Components } = (await call(target, { path: "/version" })) as VersionJson;
  const skein = Components?.find(({ Name }) => Name === "Skein");
  const name = skein?.Name ?? (Platform?.Name || "Docker Engine");
  return { name, version: skein?.Version ?? Version, commit: GitCommit, address: formatAddress(target) };
}

export function versionCommand(): Command {
  return new Command("version")
    .description("show the versions of this command and of the engine; exits with 1 if the engine is unreachable")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .action(async (flags: EngineFlags & { json?: boolean }) => {
      if (!flags.json) print(`client  Skein ${VERSION_TEXT}`);
      const engine = await engineVersion(flags);
      if (flags.json) printJson({ client: { version: VERSION, commit: COMMIT }, engine });
      else print(`engine  ${engine.name} ${engine.version} (commit ${engine.commit}) at ${engine.address}`);
    });
}
