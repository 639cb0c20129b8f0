/**
 * Reads the settings that determine how a container's programs resolve names: /etc/hosts, /etc/resolv.conf, the
 * environment and the C library. The files are read inside the container, because a mount or the container itself may
 * have replaced the ones that Skein wrote.
 */
import type { EngineContext } from "../../engine/context.ts";
import { openInRoot } from "../../runtime/paths/open-in-root.ts";
import type { ProgramSetup } from "../../network/trace/protocol.ts";
import type { HeldFile } from "../../runtime/paths/held-file.ts";

const MAX_FILE_BYTES = 1 << 22;
const muslLoaders = ["x86_64", "aarch64"].map((machine) => `/lib/ld-musl-${machine}.so.1`);

/** Calls `use` on a file in the process's root. Returns undefined unless the path is a readable regular file. */
function withFile<T>(pid: number, path: string, use: (file: HeldFile) => T): T | undefined {
  try {
    using file = openInRoot(`/proc/${pid}/root`, path, { leaf: true });
    return file.stat.isFile() ? use(file) : undefined;
  } catch {
    return undefined;
  }
}

export function programSetupOf({ registry }: EngineContext, id: string): Partial<ProgramSetup> {
  const { state, config } = registry.byId(id)?.record ?? {};
  if (!state?.pid || !config) return {};
  const [hosts, resolvConf] = ["/etc/hosts", "/etc/resolv.conf"].map((path) =>
    withFile(state.pid, path, (file) => file.read(MAX_FILE_BYTES)?.toString()),
  );
  return {
    env: config.Env ?? [],
    isMusl: muslLoaders.some((path) => withFile(state.pid, path, () => true)),
    ...(hosts !== undefined && { hosts }),
    ...(resolvConf !== undefined && { resolvConf }),
  };
}
