/** Builds the daemon's configuration from flags and configuration files. Throws for invalid settings. */
import { type ApiEndpoint, type ApiTlsFiles, parseApiEndpoint } from "../api/http/endpoint.ts";
import { invalid } from "../base/errors.ts";
import type { Level } from "../base/log.ts";
import { type DefaultEncryption, isDefaultEncryption } from "../base/net/default-encryption.ts";
import type { CacheLimits } from "../builder/types.ts";
import type { ContainerDefaults } from "../engine/defaults.ts";
import { type HostResource, parseGenericResources } from "../engine/generic-resources.ts";
import type { DefaultBridge, MeshRouting } from "../network/types.ts";
import type { CgroupLocation } from "../runtime/cgroups.ts";
import { findProgram } from "../base/process/programs.ts";
import { findRuntimes, type OciRuntime } from "../runtime/oci.ts";
import { type ProxySettings, proxiesFrom } from "../base/http/proxy.ts";
import { parseRules, type RegistryRules } from "../runtime/registry/registry-config.ts";
import type { Transfers } from "../runtime/types.ts";
import { cgroupsFrom } from "./cgroups.ts";
import { unsupportedSettingErrors } from "./config-file.ts";
import { defaultsFrom } from "./container-defaults.ts";
import { isTexts } from "./daemon-json-values.ts";
import { bridgeFrom } from "./default-bridge.ts";
import { fromFlags } from "./flags.ts";
import { type DockerImport, mergeSources } from "./setting-sources.ts";
import { DOCKER_SOCKET } from "./socket-guard.ts";
import { settings } from "./settings-table.ts";
import {
  absolute,
  address,
  cacheLimits,
  type ListenAddress,
  pairsOf,
  parseListenAddress,
  parseNumberSetting,
} from "./setting-parsers.ts";

export interface DaemonConfig {
  readonly endpoints: ApiEndpoint[];
  /** The group that may use the Unix sockets; "" for root only. */
  readonly group: string;
  readonly dataRoot: string;
  readonly runDir: string;
  readonly pidfile: string;
  readonly containerd: string | undefined;
  /** The default runtime comes first. */
  readonly ociRuntimes: readonly OciRuntime[];
  /** The init program for `--init`; undefined selects the installed one. */
  readonly initPath: string | undefined;
  readonly cgroups: CgroupLocation;
  readonly containers: ContainerDefaults;
  readonly bridge: DefaultBridge;
  readonly hostGateway: readonly string[];
  readonly addressPools: { base: string; size: number }[];
  readonly meshRouting: MeshRouting | false | undefined;
  /** True if the host may forward any traffic, not only that of containers. */
  readonly forwardsAll: boolean;
  readonly isDenialPolicy: boolean;
  readonly vipAtConnect: boolean;
  readonly controlPlaneMtu: number;
  readonly registries: RegistryRules;
  /** True if exec requests may be relayed through the managers. */
  readonly remoteExec: boolean;
  readonly transfers: Transfers;
  readonly buildCache: CacheLimits;
  readonly resolvConf: string;
  readonly hostname: string | undefined;
  readonly labels: string[];
  /** The engine labels as a map, for the node description sent to the managers. */
  readonly nodeLabels: Readonly<Record<string, string>>;
  readonly genericResources: HostResource[];
  /** The default advertise address for `swarm init`. */
  readonly advertise: string | undefined;
  /** Undefined lets `swarm init` choose by the data path address. */
  readonly defaultEncryption: DefaultEncryption | undefined;
  readonly metrics: ListenAddress | undefined;
  readonly live: { readonly logLevel: Level; readonly proxies: ProxySettings; readonly liveRestore: boolean };
  /** Set if Docker's file is imported. A reload replaces it. */
  fromDocker: DockerImport | undefined;
  /** The values of the settings that only a start applies, by name. */
  readonly startValues: Readonly<Record<string, string>>;
  /** The names of those that the last reload found changed. */
  awaitingRestart: readonly string[];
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
    "SIGTERM and SIGINT stop the daemon; containers keep running and are restored at the next start. SIGHUP reloads the settings.",
    "",
    "Examples:",
    "  $ sudo skeind",
    "  $ sudo skeind --data-root /srv/skein --metrics-addr :9323",
    "  $ skeind --config-file /etc/skein/skeind.json --validate",
  ].join("\n");
}

/** Parses the command line. Returns either the text to print, or a configuration to validate or run with. */
export function readSettings(
  argv: readonly string[],
  env: NodeJS.ProcessEnv = process.env,
): { print: "help" | "version" } | { config: DaemonConfig; validate: boolean } {
  const flags = fromFlags(argv);
  if (flags.get("help")?.at(-1) === "true") return { print: "help" };
  if (flags.get("version")?.at(-1) === "true") return { print: "version" };
  const { values, fromDocker } = mergeSources(flags);
  const cannot = unsupportedSettingErrors(values);
  if (cannot.length > 0) {
    const hint = fromDocker ? [`Set it in skeind.json to override the value in ${fromDocker.path}.`] : [];
    throw invalid([...cannot, ...hint].join("\n"));
  }
  // An empty string selects the default, as in Docker's file, unless the setting defines another meaning.
  const setting = (name: string): string | undefined => values.get(name)?.at(-1);
  const many = (name: string): readonly string[] => values.get(name) ?? [];
  const runDir = absolute("run-dir", setting("run-dir") || "/run/skein");
  const tls = tlsFiles(setting);
  const metrics = setting("metrics-addr");
  const cgroups = cgroupsFrom(setting, many);
  return {
    validate: setting("validate") === "true",
    config: {
      endpoints: hostsOf(many("host")).map((host) => parseApiEndpoint(host, tls)),
      group: setting("group") ?? "docker",
      dataRoot: absolute("data-root", setting("data-root") || "/var/lib/skein"),
      runDir,
      pidfile: absolute("pidfile", setting("pidfile") || `${runDir}/skeind.pid`),
      containerd: setting("containerd")?.replace(/^unix:\/\//, "") || undefined,
      ociRuntimes: findRuntimes(
        setting("default-runtime") || undefined,
        undefined,
        pairsOf("add-runtime", many("add-runtime")).map(addedRuntime),
      ),
      initPath: initProgram(setting("init-path")),
      cgroups,
      containers: defaultsFrom(setting, many, (name) => values.has(name)),
      bridge: bridgeFrom(setting),
      hostGateway: many("host-gateway-ip").map((text) => address("host-gateway-ip", text)),
      addressPools: many("default-address-pool").map(addressPool),
      meshRouting: meshRouting(setting("mesh-routing")),
      forwardsAll: setting("ip-forward-no-drop") === "true",
      isDenialPolicy: setting("forward-reject-as-policy") === "true",
      vipAtConnect: setting("vip-at-connect") === "true",
      controlPlaneMtu: controlPlaneMtu(setting("network-control-plane-mtu")),
      remoteExec: setting("no-remote-exec") !== "true",
      registries: parseRules(many("insecure-registry"), many("registry-mirror")),
      transfers: {
        downloads: parseNumberSetting("max-concurrent-downloads", setting("max-concurrent-downloads"), {
          min: 1,
          otherwise: 3,
        }),
        uploads: parseNumberSetting("max-concurrent-uploads", setting("max-concurrent-uploads"), {
          min: 1,
          otherwise: 5,
        }),
        attempts: parseNumberSetting("max-download-attempts", setting("max-download-attempts"), {
          min: 1,
          otherwise: 5,
        }),
      },
      buildCache: cacheLimits(many("build-cache")),
      resolvConf: setting("resolv-conf") || "/etc/resolv.conf",
      hostname: setting("hostname") || undefined,
      labels: [...many("label")],
      nodeLabels: Object.fromEntries(many("label").map(splitLabel)),
      genericResources: parseGenericResources(many("node-generic-resource")),
      advertise: setting("swarm-default-advertise-addr") || undefined,
      defaultEncryption: defaultEncryption(setting("swarm-default-encryption")),
      metrics: metrics ? parseListenAddress("metrics-addr", metrics) : undefined,
      live: {
        logLevel: setting("debug") === "true" ? "debug" : logLevel(setting("log-level") || "info"),
        liveRestore: setting("live-restore") === "true",
        proxies: proxiesFrom(
          { http: setting("http-proxy"), https: setting("https-proxy"), none: setting("no-proxy") },
          env,
        ),
      },
      fromDocker,
      startValues: startValuesOf(many),
      awaitingRestart: [],
    },
  };
}

function startValuesOf(many: (name: string) => readonly string[]): Record<string, string> {
  // A reload follows `docker-config`, and the settings from that file are compared individually.
  const fixed = settings.filter(({ name, reloads, flagOnly }) => !reloads && !flagOnly && name !== "docker-config");
  return Object.fromEntries(
    fixed.map(({ name, kind, fallback = kind === "switch" ? "false" : "" }) => {
      const texts = kind === "list" || kind === "map" ? many(name) : many(name).slice(-1);
      const text = texts.join("\n");
      // An empty group means root only. Elsewhere an empty text, like the number 0, selects the default.
      const isDefault = name === "group" ? texts.length === 0 : text === "" || (kind === "number" && text === "0");
      return [name, isDefault ? fallback : text];
    }),
  );
}

export const SKEIN_HOST = "unix:///run/skein/docker.sock";

/** Returns the sockets to listen on. A bare `unix://` means the default sockets of both `docker` and `skein`. */
function hostsOf(given: readonly string[]): string[] {
  const hosts = given.flatMap((host) => (host === "unix://" ? [SKEIN_HOST, `unix://${DOCKER_SOCKET}`] : host));
  return hosts.length > 0 ? [...new Set(hosts)] : [SKEIN_HOST];
}

/** As in Docker, a lower MTU is raised to this minimum. */
const MIN_CONTROL_PLANE_MTU = 500;

const controlPlaneMtu = (text: string | undefined): number =>
  Math.max(MIN_CONTROL_PLANE_MTU, parseNumberSetting("network-control-plane-mtu", text, { min: 1, otherwise: 1500 }));

function addedRuntime([name, text]: [string, string]): OciRuntime {
  if (!text.startsWith("[")) return { name, path: text };
  try {
    const words: unknown = JSON.parse(text);
    if (isTexts(words)) return { name, path: words[0] ?? "", args: words.slice(1) };
  } catch {
    // Reported below.
  }
  throw invalid(`--add-runtime ${name}: expected a path, or a JSON list of a path and its arguments, not ${text}`);
}

function initProgram(name: string | undefined): string | undefined {
  // "docker-init" is Docker's name for its default.
  if (!name || name === "docker-init") return undefined;
  const found = findProgram(name);
  if (!found) throw invalid(`--init-path: ${name} is not a program`);
  return found;
}

/** Returns the files for --tlsverify. Rejects them without that flag, because they would be silently ignored. */
function tlsFiles(setting: (name: string) => string | undefined): ApiTlsFiles | undefined {
  const names = { ca: "tlscacert", cert: "tlscert", key: "tlskey" } as const;
  if (setting("tlsverify") !== "true") {
    for (const name of Object.values(names)) if (setting(name)) throw invalid(`--${name} needs --tlsverify`);
    return undefined;
  }
  const file = (name: string, otherwise: string) => absolute(name, setting(name) || otherwise);
  return {
    ca: file(names.ca, "/etc/skein/ca.pem"),
    cert: file(names.cert, "/etc/skein/cert.pem"),
    key: file(names.key, "/etc/skein/key.pem"),
  };
}

/** Maps dockerd's additional log levels to the nearest supported level. */
const otherLevels: Readonly<Record<string, Level>> = { trace: "debug", fatal: "error", panic: "error" };

function logLevel(text: string): Level {
  const level = text.toLowerCase();
  if (level === "debug" || level === "info" || level === "warn" || level === "error") return level;
  const nearest = Object.hasOwn(otherLevels, level) ? otherLevels[level] : undefined;
  if (nearest) return nearest;
  throw invalid(`--log-level: expected debug, info, warn or error, not ${text}`);
}

function defaultEncryption(text: string | undefined): DefaultEncryption | undefined {
  if (!text) return undefined;
  if (isDefaultEncryption(text)) return text;
  throw invalid(`--swarm-default-encryption: expected wireguard or none, not ${text}`);
}

function meshRouting(text: string | undefined): MeshRouting | false | undefined {
  if (text === undefined) return undefined;
  if (text === "off") return false;
  const [, mark, mask, table] =
    /^(0x[\da-f]{1,8}|\d{1,10})\/(0x[\da-f]{1,8}|\d{1,10}):(\d{1,9})$/i.exec(text)?.map(Number) ?? [];
  const bits = (value: number | undefined): value is number => value !== undefined && value > 0 && value <= 0xffffffff;
  // Tables 253 to 255 are reserved by the kernel, and 0 means unspecified.
  const free = table !== undefined && table > 0 && (table < 253 || table > 255);
  if (!bits(mark) || !bits(mask) || (mark & mask) >>> 0 !== mark || !free) {
    throw invalid(`--mesh-routing expects MARK/MASK:TABLE, the mark within its mask, or off, not ${text}`);
  }
  return { mark, mask, table };
}

function addressPool(text: string): { base: string; size: number } {
  const parts = new Map(text.split(",").map((part) => part.split("=", 2) as [string, string]));
  const base = parts.get("base");
  const size = Number(parts.get("size"));
  if (!base || !Number.isInteger(size) || size < 1 || size > 128) {
    throw invalid(`--default-address-pool expects base=CIDR,size=N, not ${text}`);
  }
  return { base, size };
}

function splitLabel(label: string): [string, string] {
  const equals = label.indexOf("=");
  return equals < 0 ? [label, ""] : [label.slice(0, equals), label.slice(equals + 1)];
}
