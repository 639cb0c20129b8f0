/** From flags and configuration files to what the daemon runs with. Throws for what means nothing. */
import { readFileSync } from "node:fs";
import { type ApiEndpoint, type ApiTlsFiles, parseEndpoint } from "../api/http/endpoint.ts";
import { errnoOf, invalid } from "../base/errors.ts";
import type { Level } from "../base/log.ts";
import type { CacheLimits } from "../build/types.ts";
import type { ContainerDefaults } from "../engine/defaults.ts";
import { type HostResource, parseGenericResources } from "../engine/generic-resources.ts";
import type { DefaultBridge, MeshRouting } from "../network/types.ts";
import type { CgroupLocation } from "../runtime/cgroups.ts";
import { findProgram, findRuntimes, type OciRuntime } from "../runtime/oci.ts";
import { type ProxySettings, proxiesFrom } from "../runtime/registry/proxy.ts";
import { parseRules, type RegistryRules } from "../runtime/registry/registry-config.ts";
import type { Transfers } from "../runtime/types.ts";
import { cgroupsFrom } from "./cgroups.ts";
import { decode, fromFile, refused, settingNamed, type Values } from "./config-file.ts";
import { defaultsFrom } from "./container-defaults.ts";
import { bridgeFrom } from "./default-bridge.ts";
import { fromFlags } from "./flags.ts";
import { settings } from "./settings-table.ts";
import { address, cacheLimits, hostAndPort, type ListenAddress, numberOf, pairsOf } from "./setting-parsers.ts";

export interface DaemonConfig {
  readonly endpoints: ApiEndpoint[];
  /** Who may use the unix sockets; "" for root alone. */
  readonly group: string;
  readonly dataRoot: string;
  readonly runDir: string;
  readonly pidfile: string;
  readonly containerd: string | undefined;
  /** The default first. */
  readonly ociRuntimes: readonly OciRuntime[];
  /** The program of `--init`; undefined: the one that is installed. */
  readonly initPath: string | undefined;
  readonly cgroups: CgroupLocation;
  readonly containers: ContainerDefaults;
  readonly bridge: DefaultBridge;
  readonly hostGateway: readonly string[];
  readonly addressPools: { base: string; size: number }[];
  readonly meshRouting: MeshRouting | false | undefined;
  /** The host may forward for everybody, not only for containers. */
  readonly forwardsAll: boolean;
  readonly vipAtConnect: boolean;
  readonly registries: RegistryRules;
  /** Commands in containers may come by way of the managers. */
  readonly remoteExec: boolean;
  readonly transfers: Transfers;
  readonly buildCache: CacheLimits;
  readonly resolvConf: string;
  readonly hostname: string | undefined;
  readonly labels: string[];
  /** The same for the managers of a swarm. */
  readonly nodeLabels: Readonly<Record<string, string>>;
  readonly genericResources: HostResource[];
  /** Of `swarm init`. */
  readonly advertise: string | undefined;
  readonly metrics: ListenAddress | undefined;
  readonly live: { readonly logLevel: Level; readonly proxies: ProxySettings };
  /** Docker's own file, where it is taken over: what was taken, and what was left to Docker. */
  readonly fromDocker: { readonly path: string; readonly taken: string[]; readonly left: string[] } | undefined;
}

export function helpText(): string {
  const lines = settings.map((setting) => {
    const flag = `${setting.short ? `-${setting.short}, ` : "    "}--${setting.name}${setting.value ? ` ${setting.value}` : ""}`;
    const notes = [
      ...(setting.fallback ? [`default ${setting.fallback}`] : []),
      ...(setting.alias ? [`also --${setting.alias}`] : []),
    ];
    return `  ${flag.padEnd(42)} ${setting.help}${notes.length ? ` (${notes.join("; ")})` : ""}`;
  });
  return [
    "Usage: skeind [OPTIONS]",
    "",
    "The Skein engine: containers, networks and swarms behind the Docker Engine API.",
    "",
    ...lines,
    "",
    "SIGTERM and SIGINT end the engine; containers go on and are adopted at the next start. SIGHUP reads the settings anew.",
  ].join("\n");
}

const unreadable: Readonly<Record<string, string>> = {
  ENOENT: "no such file",
  EISDIR: "a directory, not a file",
  EACCES: "permission denied",
};

/** Undefined where nobody named the file and there is none. */
function readFile(path: string, named: boolean): Values | undefined {
  try {
    return fromFile(decode(readFileSync(path), path), path);
  } catch (error) {
    const reason = unreadable[errnoOf(error) ?? ""];
    if (!reason) throw error;
    if (named || errnoOf(error) !== "ENOENT") throw invalid(`${path}: ${reason}`);
    return undefined;
  }
}

/** Flags go before the file, and both before Docker's file. */
function together(flags: Values): { values: Values; fromDocker: DaemonConfig["fromDocker"] } {
  const named = flags.get("config-file")?.at(-1);
  const own: Values = new Map([...(readFile(named ?? "/etc/skein/skeind.json", named !== undefined) ?? []), ...flags]);
  const path = own.get("docker-config")?.at(-1);
  if (!path) return { values: own, fromDocker: undefined };
  const theirs = readFile(path, true) ?? new Map<string, string[]>();
  const isPlace = (name: string) => {
    const setting = settingNamed(name);
    return setting?.place === true;
  };
  const left = [...theirs.keys()].filter(isPlace);
  const taken = [...theirs].filter(([name]) => !isPlace(name) && !own.has(name));
  return { values: new Map([...taken, ...own]), fromDocker: { path, taken: taken.map(([name]) => name), left } };
}

/** What was asked for: a text to print, the check of a configuration, or one to run with. */
export function readSettings(
  argv: readonly string[],
  env: NodeJS.ProcessEnv = process.env,
): { print: "help" | "version" } | { config: DaemonConfig; validate: boolean } {
  const flags = fromFlags(argv);
  if (flags.get("help")?.at(-1) === "true") return { print: "help" };
  if (flags.get("version")?.at(-1) === "true") return { print: "version" };
  const { values, fromDocker } = together(flags);
  const cannot = refused(values);
  if (cannot.length > 0) {
    const hint = fromDocker ? [`A setting of your own in skeind.json goes before the one in ${fromDocker.path}.`] : [];
    throw invalid([...cannot, ...hint].join("\n"));
  }
  // An empty text is the default, as in Docker's file, unless the setting says otherwise.
  const one = (name: string): string | undefined => values.get(name)?.at(-1);
  const many = (name: string): readonly string[] => values.get(name) ?? [];
  const runDir = absolute("run-dir", one("run-dir") || "/run/skein");
  const tls = tlsFiles(one);
  const metrics = one("metrics-addr");
  return {
    validate: one("validate") === "true",
    config: {
      endpoints: (many("host").length > 0 ? many("host") : ["unix:///run/skein/docker.sock"]).map((host) =>
        parseEndpoint(host, tls),
      ),
      group: one("group") ?? "docker",
      dataRoot: absolute("data-root", one("data-root") || "/var/lib/skein"),
      runDir,
      pidfile: absolute("pidfile", one("pidfile") || `${runDir}/skeind.pid`),
      containerd: one("containerd")?.replace(/^unix:\/\//, "") || undefined,
      ociRuntimes: findRuntimes(
        one("default-runtime") || undefined,
        undefined,
        pairsOf("add-runtime", many("add-runtime")).map(([name, path]) => ({ name, path })),
      ),
      initPath: initProgram(one("init-path")),
      cgroups: cgroupsFrom(one, many),
      containers: defaultsFrom(one, many),
      bridge: bridgeFrom(one),
      hostGateway: many("host-gateway-ip").map((text) => address("host-gateway-ip", text)),
      addressPools: many("default-address-pool").map(addressPool),
      meshRouting: meshRouting(one("mesh-routing")),
      forwardsAll: one("ip-forward-no-drop") === "true",
      vipAtConnect: one("vip-at-connect") === "true",
      remoteExec: one("no-remote-exec") !== "true",
      registries: parseRules(many("insecure-registry"), many("registry-mirror")),
      transfers: {
        downloads: numberOf("max-concurrent-downloads", one("max-concurrent-downloads"), { min: 1, otherwise: 3 }),
        uploads: numberOf("max-concurrent-uploads", one("max-concurrent-uploads"), { min: 1, otherwise: 5 }),
        attempts: numberOf("max-download-attempts", one("max-download-attempts"), { min: 1, otherwise: 5 }),
      },
      buildCache: cacheLimits(many("build-cache")),
      resolvConf: one("resolv-conf") || "/etc/resolv.conf",
      hostname: one("hostname") || undefined,
      labels: [...many("label")],
      nodeLabels: Object.fromEntries(many("label").map(splitLabel)),
      genericResources: parseGenericResources(many("node-generic-resource")),
      advertise: one("swarm-default-advertise-addr") || undefined,
      metrics: metrics ? hostAndPort("metrics-addr", metrics) : undefined,
      live: {
        logLevel: one("debug") === "true" ? "debug" : logLevel(one("log-level") || "info"),
        proxies: proxiesFrom({ http: one("http-proxy"), https: one("https-proxy"), none: one("no-proxy") }, env),
      },
      fromDocker,
    },
  };
}

function absolute(name: string, path: string): string {
  if (!path.startsWith("/")) throw invalid(`--${name} must be an absolute path: ${path}`);
  return path.length > 1 ? path.replace(/\/+$/, "") : path;
}

function initProgram(name: string | undefined): string | undefined {
  // Docker's own word for its default.
  if (!name || name === "docker-init") return undefined;
  const found = findProgram(name);
  if (!found) throw invalid(`--init-path: ${name} is not a program`);
  return found;
}

/** The files of --tlsverify. One given without it would be ignored in silence: it is refused. */
function tlsFiles(one: (name: string) => string | undefined): ApiTlsFiles | undefined {
  const names = { ca: "tlscacert", cert: "tlscert", key: "tlskey" } as const;
  if (one("tlsverify") !== "true") {
    for (const name of Object.values(names)) if (one(name)) throw invalid(`--${name} needs --tlsverify`);
    return undefined;
  }
  const file = (name: string, otherwise: string) => absolute(name, one(name) || otherwise);
  return {
    ca: file(names.ca, "/etc/skein/ca.pem"),
    cert: file(names.cert, "/etc/skein/cert.pem"),
    key: file(names.key, "/etc/skein/key.pem"),
  };
}

/** dockerd's words for more and for less than there is here. */
const otherLevels: Readonly<Record<string, Level>> = { trace: "debug", fatal: "error", panic: "error" };

function logLevel(text: string): Level {
  const word = text.toLowerCase();
  if (word === "debug" || word === "info" || word === "warn" || word === "error") return word;
  const other = Object.hasOwn(otherLevels, word) ? otherLevels[word] : undefined;
  if (other) return other;
  throw invalid(`--log-level: debug, info, warn or error, not ${text}`);
}

function meshRouting(text: string | undefined): MeshRouting | false | undefined {
  if (text === undefined) return undefined;
  if (text === "off") return false;
  const [, mark, mask, table] =
    /^(0x[\da-f]{1,8}|\d{1,10})\/(0x[\da-f]{1,8}|\d{1,10}):(\d{1,9})$/i.exec(text)?.map(Number) ?? [];
  const bits = (value: number | undefined): value is number => value !== undefined && value > 0 && value <= 0xffffffff;
  // 253 to 255 are the kernel's own tables, and 0 is none.
  const free = table !== undefined && table > 0 && (table < 253 || table > 255);
  if (!bits(mark) || !bits(mask) || (mark & mask) >>> 0 !== mark || !free) {
    throw invalid(`--mesh-routing wants MARK/MASK:TABLE, the mark within its mask, or off, not ${text}`);
  }
  return { mark, mask, table };
}

function addressPool(text: string): { base: string; size: number } {
  const parts = new Map(text.split(",").map((part) => part.split("=", 2) as [string, string]));
  const base = parts.get("base");
  const size = Number(parts.get("size"));
  if (!base || !Number.isInteger(size) || size < 1 || size > 128) {
    throw invalid(`--default-address-pool wants base=CIDR,size=N, not ${text}`);
  }
  return { base, size };
}

function splitLabel(label: string): [string, string] {
  const equals = label.indexOf("=");
  return equals < 0 ? [label, ""] : [label.slice(0, equals), label.slice(equals + 1)];
}
