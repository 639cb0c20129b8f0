/** The `docker` command line with buildx and Compose v2, as the release has them. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, renameSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { bundledDir, findProgram } from "../../src/base/process/programs.ts";
import { madeOnce } from "./fixture-cache.ts";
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

/** Debian has no Compose 5. conda-forge's build calls its version "dev". */
const COMPOSE_5 = "docker-compose=5.5.1";

/**
 * Returns a directory for SKEIN_PROGRAMS that has Compose 5, or undefined if this machine has no client for conda-forge.
 * The first call needs a network.
 */
export function programsWithCompose5(): string | undefined {
  const cache = join(import.meta.dirname, "../../.cache/compose5");
  if (existsSync(cache)) return cache;
  const client = ["micromamba", "mamba", "conda"].map((name) => findProgram(name)).find(Boolean);
  if (!client) return undefined;
  madeOnce(() => {
    if (existsSync(cache)) return;
    const work = `${cache}.new`;
    rmSync(work, { recursive: true, force: true });
    execFileSync(client, [
      "create",
      "-qy",
      "-p",
      work,
      "--override-channels",
      "-c",
      "conda-forge",
      "--no-deps",
      COMPOSE_5,
    ]);
    mkdirSync(join(work, "cli-plugins"));
    symlinkSync("../bin/docker-compose", join(work, "cli-plugins/docker-compose"));
    symlinkSync("../../release/programs/cli-plugins/docker-buildx", join(work, "cli-plugins/docker-buildx"));
    symlinkSync("../release/programs/docker", join(work, "docker"));
    renameSync(work, cache);
  });
  return cache;
}
