/** The client of Docker's VolumeDriver protocol for one plugin. */
import { posix } from "node:path";
import { Mutex, orAbort } from "../../base/async.ts";
import { SkeinError } from "../../base/errors.ts";
import { anything, type Decoded, dict, list, optional, str, struct } from "../../base/go-json.ts";
import { timeLimit } from "../../base/time/clock.ts";
import { callPlugin, type PluginEndpoint, PluginRefusal, PluginUnreachable } from "./client.ts";

/** Docker's timeouts: the long one is for `Create` and `Mount`. */
const LONG_TIMEOUT_MS = 120_000;
const TIMEOUT_MS = 60_000;
/** How long a `Mount` or `Unmount` call can delay the next one. */
const TURN_MS = 2_000;

const remoteVolume = struct({ Name: str, Mountpoint: str, CreatedAt: str, Status: dict(anything) });
export type RemoteVolume = Decoded<typeof remoteVolume>;

export class VolumeDriver {
  readonly name: string;
  /** The scope that the plugin reports. It is shown to clients and has no other effect. */
  scope: "local" | "global" = "local";
  /** Set once a legacy plugin has reported that it is not a volume plugin. */
  isOtherType = false;
  readonly #endpoint: PluginEndpoint;
  /** Maps a managed plugin's paths to host paths. Undefined for a legacy plugin, which runs on the host. */
  readonly #hostPath: ((path: string) => string) | undefined;
  readonly #turns = new Mutex();
  #isReady = false;

  constructor(endpoint: PluginEndpoint, hostPath?: (path: string) => string) {
    this.name = endpoint.name;
    this.#endpoint = endpoint;
    this.#hostPath = hostPath;
  }

  /**
   * Activates a legacy plugin, and queries the plugin's scope. Failures become `PluginUnreachable`, because the
   * caller's own request has not been sent yet.
   */
  async #prepare(): Promise<void> {
    const call = <T>(method: string, decode: (value: unknown, path: string) => T) =>
      callPlugin(this.#endpoint, method, {}, decode, TIMEOUT_MS);
    try {
      if (!this.#hostPath) {
        const { Implements } = await call("Plugin.Activate", struct({ Implements: list(str) }));
        this.isOtherType = !Implements.includes("VolumeDriver");
        if (this.isOtherType)
          throw new PluginUnreachable(`plugin ${this.name} is not a volume plugin: it implements [${Implements}]`);
      }
      // Plugins need not implement `Capabilities`, so an error response is ignored.
      const answer = await call("VolumeDriver.Capabilities", struct({ Capabilities: struct({ Scope: str }) })).catch(
        (error) => (error instanceof PluginUnreachable ? Promise.reject(error) : undefined),
      );
      this.scope = answer?.Capabilities.Scope.toLowerCase() === "global" ? "global" : "local";
      this.#isReady = true;
    } catch (error) {
      throw error instanceof SkeinError ? new PluginUnreachable(error.message) : error;
    }
  }

  async #call<T>(verb: string, body: object, decode: (value: unknown, path: string) => T, ms = TIMEOUT_MS): Promise<T> {
    if (!this.#isReady) await this.#prepare();
    return await callPlugin(this.#endpoint, `VolumeDriver.${verb}`, body, decode, ms);
  }

  /**
   * Serializes `Mount` and `Unmount`, because rclone deadlocks on concurrent `Unmount` calls. The next call waits at
   * most `TURN_MS`, so that one slow volume does not block the others.
   */
  async #inTurn<T>(call: () => Promise<T>): Promise<T> {
    if (!this.#isReady) await this.#prepare();
    const { result } = await this.#turns.run(async () => {
      const result = call();
      using limit = timeLimit(this.#endpoint.clock, TURN_MS);
      await orAbort(result, limit.signal).catch(() => {});
      return { result };
    });
    return await result;
  }

  #onHost(path: string): string {
    return path && (this.#hostPath?.(path) ?? path);
  }

  async create(Name: string, Opts: Readonly<Record<string, string>>): Promise<void> {
    await this.#call("Create", { Name, Opts }, anything, LONG_TIMEOUT_MS);
  }

  async remove(Name: string): Promise<void> {
    await this.#call("Remove", { Name }, anything);
  }

  /** Returns the path on this host. */
  async mount(Name: string, ID: string): Promise<string> {
    const { Mountpoint } = await this.#inTurn(() =>
      this.#call("Mount", { Name, ID }, struct({ Mountpoint: str }), LONG_TIMEOUT_MS),
    );
    if (posix.isAbsolute(Mountpoint) && !Mountpoint.includes("\0")) return posix.resolve(this.#onHost(Mountpoint));
    throw new SkeinError("internal", `VolumeDriver.Mount: plugin ${this.name} returned "${Mountpoint}" as the path`);
  }

  async unmount(Name: string, ID: string): Promise<void> {
    await this.#inTurn(() => this.#call("Unmount", { Name, ID }, anything));
  }

  /** Returns undefined for any error that the plugin reports, because the protocol has no "not found" response. */
  async get(Name: string): Promise<RemoteVolume | undefined> {
    try {
      const { Volume } = await this.#call("Get", { Name }, struct({ Volume: optional(remoteVolume) }));
      return Volume && { ...Volume, Mountpoint: this.#onHost(Volume.Mountpoint) };
    } catch (error) {
      if (error instanceof PluginRefusal) return undefined;
      throw error;
    }
  }

  async list(): Promise<RemoteVolume[]> {
    const { Volumes } = await this.#call("List", {}, struct({ Volumes: list(remoteVolume) }));
    return Volumes.flatMap((volume) => (volume.Name ? { ...volume, Mountpoint: this.#onHost(volume.Mountpoint) } : []));
  }
}
