/**
 * Decodes, validates and updates the configuration, settings and privileges of a managed plugin, which is one that
 * `docker plugin install` installs and the engine runs. The JSON formats are Docker's. Pure.
 */
import { posix } from "node:path";
import { invalid, notImplemented } from "../../base/errors.ts";
import { bool, type Decoded, int, list, optional, str, struct } from "../../base/go-json.ts";

const settable = { Description: str, Name: str, Settable: list(str) };
const mount = struct({ ...settable, Destination: str, Options: list(str), Source: optional(str), Type: str });
const device = struct({ ...settable, Path: optional(str) });

export const pluginConfig = struct({
  Args: struct({ ...settable, Value: list(str) }),
  Description: str,
  DockerVersion: optional(str),
  Documentation: str,
  Entrypoint: list(str),
  Env: list(struct({ ...settable, Value: optional(str) })),
  Interface: struct({ ProtocolScheme: optional(str), Socket: str, Types: list(str) }),
  IpcHost: bool,
  Linux: struct({ AllowAllDevices: bool, Capabilities: list(str), Devices: list(device) }),
  Mounts: list(mount),
  Network: struct({ Type: str }),
  PidHost: bool,
  PropagatedMount: str,
  User: struct({ UID: optional(int), GID: optional(int) }),
  WorkDir: str,
  rootfs: optional(struct({ type: str, diff_ids: list(str) })),
});
export type PluginConfig = Decoded<typeof pluginConfig>;

/** What `docker plugin inspect` shows. */
export const pluginDocument = struct({
  Config: pluginConfig,
  Enabled: bool,
  Id: str,
  Name: str,
  PluginReference: optional(str),
  Settings: struct({ Args: list(str), Devices: list(device), Env: list(str), Mounts: list(mount) }),
});
export type PluginDocument = Decoded<typeof pluginDocument>;

export const pluginPrivileges = list(struct({ Name: str, Description: str, Value: list(str) }));
export type PluginPrivileges = Decoded<typeof pluginPrivileges>;

const kinds = new Map([
  ["logdriver", "log plugins"],
  ["networkdriver", "network plugins"],
  ["ipamdriver", "IPAM plugins"],
  ["authz", "authorization plugins"],
  ["secretprovider", "secret plugins"],
  ["metricscollector", "metrics plugins"],
  ["graphdriver", "storage driver plugins"],
  ["csinode", "CSI plugins"],
  ["csicontroller", "CSI plugins"],
]);

/** "volumedriver" for "docker.volumedriver/1.0". */
export const capabilityOf = (type: string): string => type.replace(/^docker\.|\/[^/]*$/g, "").toLowerCase();

export const mountTypeOf = ({ Type, Options }: PluginConfig["Mounts"][number]): string =>
  Options.includes("bind") || Options.includes("rbind") ? "bind" : Type;

/** Rejects a plugin that is not a volume plugin, naming its type, and a configuration that cannot run. */
export function checkPluginConfig({ Interface, Mounts, PropagatedMount }: PluginConfig): void {
  const { Types, Socket, ProtocolScheme } = Interface;
  const other = Types.find((type) => capabilityOf(type) !== "volumedriver");
  if (other !== undefined)
    throw notImplemented(`${kinds.get(capabilityOf(other)) ?? "plugins of this type"} (${other})`);
  if (ProtocolScheme && ProtocolScheme !== "moby.plugins.http/v1")
    throw notImplemented(`the plugin protocol ${ProtocolScheme}`);
  const bad = (what: string) => invalid(`invalid plugin configuration: ${what}`);
  if (Types.length === 0) throw bad('interface.types must be ["docker.volumedriver/1.0"]');
  if (Socket === "" || Socket.split("/").includes("..")) throw bad("interface.socket must be the name of a socket");
  if (PropagatedMount !== "" && !posix.isAbsolute(PropagatedMount))
    throw bad("propagatedMount must be an absolute path");
  for (const mount of Mounts) {
    if (mount.Destination === "") throw bad("a mount has no destination");
    if (!["bind", "tmpfs"].includes(mountTypeOf(mount))) throw notImplemented(`plugin mounts of type "${mount.Type}"`);
  }
}

/** The privileges that the user must grant to install the plugin. The texts are Docker's. */
export function privilegesOf({ Network, IpcHost, PidHost, Mounts, Linux }: PluginConfig): PluginPrivileges {
  const some = (Name: string, Description: string, ...Value: (string | undefined | false)[]) =>
    Value.length > 0 && Value.every((item) => typeof item === "string") ? [{ Name, Description, Value }] : [];
  return [
    ...some(
      "network",
      "permissions to access a network",
      !["", "null", "bridge"].includes(Network.Type) && Network.Type,
    ),
    ...some("host ipc namespace", "allow access to host ipc namespace", IpcHost && "true"),
    ...some("host pid namespace", "allow access to host pid namespace", PidHost && "true"),
    ...Mounts.flatMap(({ Source }) => some("mount", "host path to mount", Source)),
    ...Linux.Devices.flatMap(({ Path }) => some("device", "host device to access", Path)),
    ...some("allow-all-devices", "allow 'rwm' access to all devices", Linux.AllowAllDevices && "true"),
    ...some("capabilities", "list of additional capabilities required", ...Linux.Capabilities),
  ];
}

export function checkGranted(config: PluginConfig, granted: PluginPrivileges): void {
  const essence = (all: PluginPrivileges) => all.map(({ Name, Value }) => JSON.stringify([Name, Value.toSorted()]));
  if (essence(privilegesOf(config)).sort().join() !== essence(granted).sort().join())
    throw invalid("incorrect privileges");
}

export const defaultSettings = ({ Args, Env, Linux, Mounts }: PluginConfig): PluginDocument["Settings"] =>
  structuredClone({
    Args: Args.Value,
    Devices: Linux.Devices,
    Env: Env.flatMap(({ Name, Value }) => (Value === undefined ? [] : `${Name}=${Value}`)),
    Mounts,
  });

const nameOf = (assignment: string): string => assignment.split("=", 1)[0] ?? "";

function setEnv({ Settings: { Env } }: PluginDocument, assignment: string): void {
  const at = Env.findIndex((variable) => nameOf(variable) === nameOf(assignment));
  Env[at < 0 ? Env.length : at] = assignment;
}

/** As in Docker, a mount's source and a device's path change in the configuration too. */
function setSource({ Config, Settings }: PluginDocument, name: string, source: string | undefined): void {
  for (const mount of [...Config.Mounts, ...Settings.Mounts]) if (mount.Name === name) mount.Source = source;
}

function setPath({ Config, Settings }: PluginDocument, name: string, path: string | undefined): void {
  for (const device of [...Config.Linux.Devices, ...Settings.Devices]) if (device.Name === name) device.Path = path;
}

/** Applies the arguments of `docker plugin set`, `NAME[.FIELD][=VALUE]`: all of them, or none. */
export function withSettings(before: PluginDocument, assignments: readonly string[]): PluginDocument {
  const plugin = structuredClone(before);
  const { Args, Env, Linux, Mounts } = plugin.Config;
  for (const assignment of assignments) {
    const key = nameOf(assignment);
    if (key === "") throw invalid("invalid format, must be <name>[.<field>][=<value>]");
    const value = assignment.slice(key.length + 1);
    const [, name = key, given] = /^(.+)\.([^.]*)$/.exec(key) ?? [];
    const targets = [
      { among: Env, field: "value", apply: () => setEnv(plugin, `${name}=${value}`) },
      { among: Mounts, field: "source", apply: () => setSource(plugin, name, value) },
      { among: Linux.Devices, field: "path", apply: () => setPath(plugin, name, value) },
      { among: [Args], field: "value", apply: () => Object.assign(plugin.Settings, { Args: value.split(" ") }) },
    ];
    const [target] = targets.flatMap((group) =>
      group.among.flatMap((it) => (it.Name === name ? { ...group, ...it } : [])),
    );
    if (!target) throw invalid(`setting "${name}" not found in the plugin configuration`);
    const { Settable, field } = target;
    if (!given && Settable.length > 1) throw invalid("multiple fields are settable, one must be specified");
    if ((given || field) !== field || !Settable.includes(field)) throw invalid(`"${key}" is not settable`);
    target.apply();
  }
  return plugin;
}

/** Returns the plugin with a new version's configuration. Existing settings are kept, and new settings get defaults. */
export function upgraded(before: PluginDocument, config: PluginConfig, reference: string): PluginDocument {
  const Config = structuredClone(config);
  const plugin = { ...before, Config, PluginReference: reference, Settings: defaultSettings(config) };
  const { Args, Devices, Env, Mounts } = before.Settings;
  for (const assignment of Env) setEnv(plugin, assignment);
  for (const { Name, Source, Settable } of Mounts) if (Name && Settable.length > 0) setSource(plugin, Name, Source);
  for (const { Name, Path, Settable } of Devices) if (Name && Settable.length > 0) setPath(plugin, Name, Path);
  if (Args.join("\0") !== before.Config.Args.Value.join("\0")) plugin.Settings.Args = Args;
  return plugin;
}
