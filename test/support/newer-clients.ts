/** The `docker` command line with buildx and Compose v2, as the release has them. */
import { mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { bundledDir } from "../../src/base/process/programs.ts";
import { flags } from "./flags.ts";

const plugin = (name: string): string => join(bundledDir(), `cli-plugins/docker-${name}`);

/** The path of buildx, unless `--with buildx=PATH` names another one. */
export const newerBuildx = (): string => flags.with.buildx ?? plugin("buildx");

/** Installs both plugins in the new configuration directory `config`, and returns the path of `docker`. */
export function newerCli(config: string): string {
  const plugins = join(config, "cli-plugins");
  mkdirSync(plugins, { recursive: true });
  symlinkSync(newerBuildx(), join(plugins, "docker-buildx"));
  symlinkSync(plugin("compose"), join(plugins, "docker-compose"));
  return join(bundledDir(), "docker");
}
