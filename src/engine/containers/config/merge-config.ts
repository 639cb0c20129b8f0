/** Merges a container's requested configuration with that of its image, by Docker's rules. */
import { invalid } from "../../../base/errors.ts";
import type { ImageConfig } from "../../../runtime/types.ts";
import type { ContainerConfig } from "../../request-schemas.ts";

/**
 * Limits on what an image may declare. Creating its volumes blocks the event loop, and its labels are copied into every
 * event of the container.
 */
const imageLimits = [
  ["Volumes", 256],
  ["Labels", 5_000],
] as const;

const keyOf = (variable: string): string => variable.split("=", 1)[0] ?? "";

/** The client's variables, then those of the image that the client did not set. */
function mergeEnv(own: readonly string[], image: readonly string[]): string[] {
  const have = new Set(own.map(keyOf));
  return [...own, ...image.filter((variable) => !have.has(keyOf(variable)))];
}

/** Makes volume paths absolute: an image may declare `VOLUME data`. */
const fromRoot = (volumes: ImageConfig["Volumes"]) =>
  Object.fromEntries(Object.entries(volumes ?? {}).map(([path, options]) => [path.replace(/^(?!\/)/, "/"), options]));

export function mergeConfig(request: ContainerConfig, image: ImageConfig): ContainerConfig {
  for (const [field, limit] of imageLimits) {
    if (Object.keys(image[field] ?? {}).length > limit)
      throw invalid(`the image has more than ${limit} ${field.toLowerCase()}`);
  }
  const config: ContainerConfig = { ...request };
  config.User ||= image.User ?? "";
  config.WorkingDir ||= image.WorkingDir ?? "";
  config.StopSignal ||= image.StopSignal ?? "";
  config.Shell = request.Shell ?? image.Shell;
  config.ExposedPorts = { ...image.ExposedPorts, ...request.ExposedPorts };
  config.Volumes = { ...fromRoot(image.Volumes), ...request.Volumes };
  config.Labels = { ...image.Labels, ...request.Labels };
  config.Env = mergeEnv(request.Env, image.Env ?? []);
  if (!request.Entrypoint?.length) {
    if (!request.Cmd?.length) config.Cmd = image.Cmd ? [...image.Cmd] : undefined;
    // An explicit empty entrypoint, unlike an absent one, hides the image's.
    if (request.Entrypoint === undefined) config.Entrypoint = image.Entrypoint ? [...image.Entrypoint] : undefined;
  }
  if (config.Entrypoint?.length === 1 && config.Entrypoint[0] === "") config.Entrypoint = undefined;
  config.Healthcheck = mergeHealthcheck(request.Healthcheck, image.Healthcheck);
  if (!config.Entrypoint?.length && !config.Cmd?.length) throw invalid("no command specified");
  return config;
}

function mergeHealthcheck(
  own: ContainerConfig["Healthcheck"],
  image: ImageConfig["Healthcheck"],
): ContainerConfig["Healthcheck"] {
  if (!own && !image) return undefined;
  const start = image && "StartInterval" in image && typeof image.StartInterval === "number" ? image.StartInterval : 0;
  return {
    Test: own?.Test?.length ? own.Test : image?.Test,
    Interval: own?.Interval || image?.Interval || 0,
    Timeout: own?.Timeout || image?.Timeout || 0,
    StartPeriod: own?.StartPeriod || image?.StartPeriod || 0,
    StartInterval: own?.StartInterval || start,
    Retries: own?.Retries || image?.Retries || 0,
  };
}

/** The command line that runs: Docker shows it as Path and Args. */
export function commandLine(config: ContainerConfig): { path: string; args: string[] } {
  const [path = "", ...args] = [...(config.Entrypoint ?? []), ...(config.Cmd ?? [])];
  return { path, args };
}

/**
 * The process environment: Docker's defaults, overridden by the configured variables. A bare `KEY` without `=` means
 * "unset". It replaces the variable and stays in the list.
 */
export function processEnv(config: Pick<ContainerConfig, "Env" | "Tty">, hostname: string): string[] {
  const variables = new Map<string, string>([
    ["PATH", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    ["HOSTNAME", `HOSTNAME=${hostname}`],
  ]);
  if (config.Tty) variables.set("TERM", "TERM=xterm");
  for (const variable of config.Env) variables.set(keyOf(variable), variable);
  return [...variables.values()];
}
