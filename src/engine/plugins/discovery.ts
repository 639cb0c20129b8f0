/** Finds legacy plugins: programs that the host runs, and that announce themselves with a socket or a file. */
import { existsSync, type FSWatcher, readdirSync, readFileSync, statSync, watch } from "node:fs";
import { dirname, join } from "node:path";
import type { ConnectionOptions } from "node:tls";
import { messageOf } from "../../base/errors.ts";
import { bool, optional, str, struct } from "../../base/go-json.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { PluginAddress } from "./client.ts";

export interface PluginDirectories {
  readonly sockets: readonly string[];
  readonly specs: readonly string[];
}

export const dockerPluginDirectories: PluginDirectories = {
  sockets: ["/run/docker/plugins"],
  specs: ["/etc/docker/plugins", "/usr/lib/docker/plugins"],
};

const WATCH_DELAY_MS = 200;
const jsonSpec = struct({
  Addr: str,
  TLSConfig: optional(struct({ CAFile: str, CertFile: str, KeyFile: str, InsecureSkipVerify: bool })),
});

const allOf = ({ sockets, specs }: PluginDirectories): string[] => [...sockets, ...specs];

function orElse<T>(read: () => T, fallback: T): T {
  try {
    return read();
  } catch {
    return fallback;
  }
}

const entriesOf = (dir: string) => orElse(() => readdirSync(dir, { withFileTypes: true }), []);

/** The file that announces the plugin, in Docker's order of precedence. */
export function findPluginFile({ sockets, specs }: PluginDirectories, name: string): string | undefined {
  if (!/^[^/\0.][^/\0]*$/.test(name)) return undefined;
  const places = (dir: string, suffix: string) => [join(dir, name + suffix), join(dir, name, name + suffix)];
  return (
    sockets.flatMap((dir) => places(dir, ".sock")).find((path) => orElse(() => statSync(path).isSocket(), false)) ??
    specs.flatMap((dir) => [...places(dir, ".spec"), ...places(dir, ".json")]).find((path) => existsSync(path))
  );
}

export function scanPlugins(dirs: PluginDirectories): string[] {
  const names = allOf(dirs).flatMap((dir) => entriesOf(dir).map(({ name }) => name.replace(/\.(sock|spec|json)$/, "")));
  return [...new Set(names)].filter((name) => findPluginFile(dirs, name) !== undefined);
}

/** Whether a legacy plugin has ever announced itself on this host. */
export const hasPluginDirectory = (dirs: PluginDirectories): boolean => allOf(dirs).some((dir) => existsSync(dir));

function tlsOptions(config: NonNullable<ReturnType<typeof jsonSpec>["TLSConfig"]>): ConnectionOptions {
  const { CAFile, CertFile, KeyFile, InsecureSkipVerify } = config;
  return {
    ...(CAFile && { ca: readFileSync(CAFile) }),
    ...(CertFile && KeyFile && { cert: readFileSync(CertFile), key: readFileSync(KeyFile) }),
    // As in Docker, the certificate is verified only against a CA that the file names.
    rejectUnauthorized: CAFile !== "" && !InsecureSkipVerify,
  };
}

export function addressIn(file: string): PluginAddress {
  if (file.endsWith(".sock")) return { path: file };
  try {
    const text = readFileSync(file, "utf8").trim();
    const { Addr, TLSConfig } = jsonSpec(file.endsWith(".json") ? JSON.parse(text) : { Addr: text }, "");
    if (Addr.startsWith("unix://")) return { path: Addr.slice("unix://".length) };
    const url = URL.parse(Addr);
    if (!url?.hostname || !["tcp:", "http:", "https:"].includes(url.protocol))
      throw new Error(`"${Addr}" is not a unix, tcp, http or https URL`);
    const isSecure = url.protocol === "https:";
    const tls = isSecure ? (TLSConfig ? tlsOptions(TLSConfig) : {}) : undefined;
    return { host: url.hostname.replace(/^\[|\]$/g, ""), port: Number(url.port || (isSecure ? 443 : 80)), tls };
  } catch (error) {
    throw new Error(`${file}: ${messageOf(error)}`);
  }
}

/** Calls `listener` when a plugin may have appeared. If a directory is missing, its nearest ancestor is watched. */
export function watchPlugins(dirs: PluginDirectories, clock: Clock, listener: () => void): () => void {
  let watchers: FSWatcher[] = [];
  let cancel: (() => void) | undefined;
  const nearest = (dir: string): string => (existsSync(dir) ? dir : nearest(dirname(dir)));
  const stop = () => {
    cancel?.();
    cancel = undefined;
    for (const watcher of watchers) watcher.close();
  };
  const changed = () => {
    cancel ??= clock.after(WATCH_DELAY_MS, () => {
      stop();
      start();
      listener();
    });
  };
  const start = () => {
    const below = (dir: string) =>
      entriesOf(dir).flatMap((entry) => (entry.isDirectory() ? join(dir, entry.name) : []));
    const paths = new Set(allOf(dirs).flatMap((dir) => [nearest(dir), ...below(dir)]));
    // If a watch fails, the plugin is still found when the swarm agent next refreshes the node description.
    watchers = [...paths].flatMap((path) =>
      orElse(() => [watch(path, { persistent: false }, changed).on("error", () => {})], []),
    );
  };
  start();
  return stop;
}
