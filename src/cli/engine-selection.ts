/** Decides which engine a command talks to. Only a context whose host is down leads elsewhere, within its swarm. */
import { existsSync, realpathSync } from "node:fs";
import { type EngineAddress, formatAddress, LOCAL_SOCKET, targetOf } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import { contextTarget, currentContext } from "./docker-context.ts";
import { withOtherLogins } from "./hosts/other-logins.ts";
import { writeStderr } from "./output.ts";

export const hostOption = [
  "-H, --host <socket>",
  "engine to connect to: unix://PATH, tcp://HOST:PORT or ssh://USER@HOST",
] as const;
export const contextOption = ["--context <name>", "Docker context of the engine to connect to"] as const;

export interface EngineFlags {
  readonly host?: string;
  readonly context?: string;
}

interface SelectedEngine {
  readonly target: EngineAddress;
  /** True if the user selected no engine, so that this host's engine is used. */
  readonly isDefault: boolean;
  /** A message that names the chosen engine. It is set if the user may expect another one. */
  readonly notice?: string;
}

/** Any of these shows that an engine is installed, even while it is stopped. The npm package alone creates none. */
const engineFiles = [
  LOCAL_SOCKET,
  "/var/lib/skein/engine-id",
  "/etc/skein/skeind.json",
  "/etc/systemd/system/skeind.service",
  "/usr/lib/skein/current",
];

/** Whether a context points to the local engine. An unreadable context gives false, so that it blocks no command. */
function isLocalContext(name: string, env: NodeJS.ProcessEnv): boolean {
  try {
    const target = contextTarget(name, env);
    return target.kind === "unix" && (target.path === LOCAL_SOCKET || realpathSync(target.path) === LOCAL_SOCKET);
  } catch {
    return false;
  }
}

export function chooseEngine(
  { host, context }: EngineFlags,
  env: NodeJS.ProcessEnv,
  isInstalled: boolean,
): SelectedEngine {
  if (host && context !== undefined) throw invalid("--host and --context cannot be used together");
  // An empty name most likely comes from an unset shell variable, so falling back would select the wrong engine.
  if (context === "") throw invalid("the context's name is empty");
  const named = context ?? (host || env.DOCKER_HOST ? "default" : env.DOCKER_CONTEXT);
  const name = named || currentContext(env);
  if (name === "default") return { target: targetOf(host, env), isDefault: !host && !env.DOCKER_HOST };
  if (!named && isInstalled) {
    const notice = `using the local engine, not the current Docker context; for that, add --context ${name}`;
    return { target: targetOf(undefined, env), isDefault: true, ...(!isLocalContext(name, env) && { notice }) };
  }
  const target = withOtherLogins(contextTarget(name, env));
  const notice = `using the Docker context "${name}" (${formatAddress(target)})`;
  return { target, isDefault: false, ...(context === undefined && { notice }) };
}

/**
 * Chooses the engine from this process's flags and environment, and prints the notice if there is one. A command that only
 * reads prints it only if `docker` would use another engine.
 */
export function selectEngine(flags: EngineFlags, use?: "read"): SelectedEngine {
  const selected = chooseEngine(flags, process.env, engineFiles.some(existsSync));
  if (selected.notice && (use !== "read" || selected.isDefault)) writeStderr(`skein: ${selected.notice}\n`);
  return selected;
}

export const engineOf = (flags: EngineFlags, use?: "read"): EngineAddress => selectEngine(flags, use).target;
