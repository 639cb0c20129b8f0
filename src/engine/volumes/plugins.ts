/** Implements the `docker plugin` commands for managed volume plugins, on top of `../plugins/`. */
import { conflict, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { familiar, fullName, normalise, parseReference, repositoryOf } from "../../base/image-reference.ts";
import type { Progress } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import { exact, flag, knownFilters } from "../filters.ts";
import { progressStream } from "../images/progress-stream.ts";
import {
  capabilityOf,
  checkGranted,
  checkPluginConfig,
  defaultSettings,
  type PluginConfig,
  privilegesOf,
  upgraded,
  withSettings,
} from "../plugins/config.ts";
import type { PluginRecord } from "../plugins/store.ts";
import type { ManagedPlugin } from "../plugins/supervisor.ts";
import type { Json, PluginSource, Plugins } from "../types.ts";

const DEFAULT_ENABLE_TIMEOUT_S = 30;
const packages = () => import("../plugins/package.ts");

/** A plugin's name on this host always has a tag, and no digest. */
function localName(text: string): string {
  if (parseReference(text).digest) throw invalid("cannot use digest in plugin tag");
  return familiar(normalise(text));
}

function nameOfRemote(remote: string): string {
  const { digest: _, ...reference } = parseReference(remote);
  return familiar(fullName(reference));
}

export function createPlugins(ctx: EngineContext): Plugins {
  const host = ctx.plugins;
  const { store, managed } = host;
  /** The names of plugins that are being created or installed. */
  const reserved = new Set<string>();
  const emit = (action: string, { record: { plugin } }: ManagedPlugin) =>
    ctx.events.emit({ type: "plugin", action, id: plugin.Id, attributes: { name: plugin.Name } });

  function get(ref: string): ManagedPlugin {
    const short = familiar(ref);
    const named = [...managed].find(({ name }) => name === short || name === `${short}:latest`);
    const matches = named ? [named] : [...managed].filter(({ record }) => record.plugin.Id.startsWith(ref));
    if (matches.length > 1) throw invalid(`multiple plugins found for "${ref}"`);
    if (!matches[0]) throw notFound(`plugin ${JSON.stringify(ref)} not found`);
    return matches[0];
  }

  async function locked<T>(ref: string, job: (plugin: ManagedPlugin) => Promise<T>): Promise<T> {
    const plugin = get(ref);
    return await plugin.lock.run(() => {
      if (!managed.has(plugin)) throw notFound(`plugin ${JSON.stringify(ref)} not found`);
      return job(plugin);
    });
  }

  async function save(plugin: ManagedPlugin, change: Partial<PluginRecord["plugin"]>): Promise<void> {
    const record = { ...plugin.record, plugin: { ...plugin.record.plugin, ...change } };
    await store.save(record);
    plugin.record = record;
    host.drivers.changes.emit();
  }

  type Filled = { config: PluginConfig; digests: Pick<PluginRecord, "Config" | "Blobsums" | "Manifest"> };
  async function add(Name: string, reference: string, fill: (dir: string) => Promise<Filled>): Promise<ManagedPlugin> {
    if (reserved.has(Name) || [...managed].some(({ name }) => name === Name))
      throw conflict(`plugin ${Name} already exists`);
    reserved.add(Name);
    try {
      await using staged = store.stage();
      const { config: Config, digests } = await fill(staged.dir);
      const Settings = defaultSettings(Config);
      const plugin = { Config, Enabled: false, Id: hexId(), Name, PluginReference: reference, Settings };
      const record = { plugin, Rootfs: "", ...digests, SwarmServiceID: "" };
      await store.add(record, staged.dir);
      return host.add(record);
    } finally {
      reserved.delete(Name);
    }
  }

  async function open({ remote, auth, signal }: PluginSource) {
    const source = await ctx.runtime.images.source(normalise(remote), { ...(auth && { auth }), signal });
    return await (await packages()).openPlugin(normalise(remote), source);
  }

  function refuseInUse({ name }: ManagedPlugin): void {
    const volumes = host.volumesOf(name);
    if (volumes.length > 0) throw conflict(`plugin ${name} is in use by the volumes [${volumes.join(", ")}]`);
  }

  async function disable(plugin: ManagedPlugin): Promise<void> {
    await save(plugin, { Enabled: false });
    await plugin.stop();
  }

  const stream = (work: (report: (item: Progress) => void) => Promise<void>) =>
    progressStream<Json>((report) => work((item) => report({ ...item })));

  return {
    volumeDrivers: () => host.drivers.names(),
    onVolumeDriversChange: (listener) => host.drivers.onNamesChange(listener),
    list(filters) {
      knownFilters(filters, ["enabled", "capability"]);
      const enabled = flag(filters, "enabled");
      return [...managed]
        .map(({ record }) => record.plugin)
        .filter(({ Enabled }) => enabled === undefined || enabled === Enabled)
        .filter(({ Config }) =>
          Config.Interface.Types.some((type) => exact(filters, "capability", capabilityOf(type))),
        );
    },
    inspect: (ref) => get(ref).record.plugin,
    privileges: async (source) => privilegesOf((await open(source)).config),
    async create(text, archive) {
      const name = localName(text);
      emit("create", await add(name, name, async (dir) => (await packages()).buildPlugin(dir, archive)));
    },
    install(alias, source, granted) {
      const name = alias === "" ? nameOfRemote(source.remote) : localName(alias);
      const progress = stream(async (report) => {
        const plugin = await add(name, normalise(source.remote), async (dir) => {
          const { config, download } = await open(source);
          checkGranted(config, granted);
          return { config, digests: await download(dir, report, source.signal) };
        });
        emit("pull", plugin);
      });
      return { name, progress };
    },
    upgrade(ref, source, granted) {
      const upgrade = async (plugin: ManagedPlugin, report: (item: Progress) => void) => {
        if (plugin.isEnabled)
          throw conflict(`plugin must be disabled before upgrading: plugin ${plugin.name} is enabled`);
        const { config, download } = await open(source);
        checkGranted(config, granted);
        await using staged = store.stage();
        const digests = await download(staged.dir, report, source.signal);
        const { record: before } = plugin;
        const record = { ...before, ...digests, plugin: upgraded(before.plugin, config, normalise(source.remote)) };
        await store.upgrade(record, staged.dir);
        plugin.record = record;
        emit("pull", plugin);
      };
      return { name: get(ref).name, progress: stream((report) => locked(ref, (plugin) => upgrade(plugin, report))) };
    },
    push: (ref, { auth, signal }) =>
      progressStream<Json>(async (report) => {
        const plugin = get(ref);
        const reference = parseReference(plugin.name);
        const sink = await ctx.runtime.images.sink(fullName(reference), { ...(auth && { auth }), signal });
        report({ status: `The push refers to repository [${familiar(repositoryOf(reference))}]` });
        const { pushPlugin } = await packages();
        const { digest, size } = await pushPlugin(plugin.dir, plugin.record, sink, (item) => report({ ...item }));
        report({ status: `${reference.tag}: digest: ${digest} size: ${size}` });
        report({ progressDetail: {}, aux: { Tag: reference.tag, Digest: digest, Size: size } });
        emit("push", plugin);
      }),
    set: (ref, assignments) =>
      locked(ref, async (plugin) => {
        if (plugin.isEnabled) throw conflict("cannot set on an active plugin, disable plugin before setting");
        await save(plugin, withSettings(plugin.record.plugin, assignments));
      }),
    enable: (ref, timeout) =>
      locked(ref, async (plugin) => {
        if (plugin.isEnabled) throw conflict(`plugin already enabled: plugin ${plugin.name} is enabled`);
        ctx.ending.signal.throwIfAborted();
        checkPluginConfig(plugin.record.plugin.Config);
        const seconds = timeout > 0 ? timeout : DEFAULT_ENABLE_TIMEOUT_S;
        let isListening: boolean;
        try {
          isListening = await plugin.start(seconds * 1000);
          await save(plugin, { Enabled: true });
        } catch (error) {
          await plugin.stop();
          throw new SkeinError("internal", `failed to enable plugin ${plugin.name}: ${messageOf(error)}`);
        }
        plugin.supervise();
        emit("enable", plugin);
        void host.listings.all();
        if (!isListening) {
          const socket = plugin.record.plugin.Config.Interface.Socket;
          throw new SkeinError(
            "internal",
            `plugin ${plugin.name} is enabled, but has not opened ${socket} in ${seconds} s`,
          );
        }
      }),
    disable: (ref, force) =>
      locked(ref, async (plugin) => {
        if (!plugin.isEnabled) throw conflict(`plugin is already disabled: plugin ${plugin.name} found but disabled`);
        if (!force) refuseInUse(plugin);
        await disable(plugin);
        emit("disable", plugin);
      }),
    remove: (ref, force) =>
      locked(ref, async (plugin) => {
        if (!force) refuseInUse(plugin);
        if (!force && plugin.isEnabled) throw conflict(`plugin ${plugin.name} is enabled`);
        await disable(plugin);
        await store.remove(plugin.record.plugin.Id);
        managed.delete(plugin);
        host.listings.forget(plugin.name);
        emit("remove", plugin);
      }),
  };
}
