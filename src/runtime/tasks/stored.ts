/**
 * A container's persistent state in containerd: its record, with the OCI spec of the last start, and its snapshot.
 *
 * The record is created first, because it is a root for containerd's garbage collector: the snapshot is referenced
 * before it exists and needs no lease. Deleting the record therefore also deletes the writable layer.
 */
import { notFound } from "../../base/errors.ts";
import { type Containerd, SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isAlreadyExists, translate } from "../containerd/errors.ts";
import { layersOf, readInLayers, type SnapshotMount } from "../rootfs.ts";
import type { OciSpec } from "../spec/oci.ts";
import { type ResolvedUser, resolveUser } from "../spec/user.ts";
import type { RootfsSpec } from "../types.ts";
import { readRecord, specAny } from "./encode.ts";

/** Timeout for containerd to store a spec. */
const UPDATE_TIMEOUT_MS = 120_000;
const SHIM = "io.containerd.runc.v2";
const IMAGE = "skein.image";
const mounted = (imageId: string): string => `skein.mounted/${imageId}`;

/** The parts of a container's record and snapshot that come from images. */
interface Basis {
  /** The parent snapshot. */
  readonly parent: string;
  readonly labels: Readonly<Record<string, string>>;
}

export class StoredContainers {
  readonly #containerd: Containerd;
  /** Returns the snapshot name of an image's topmost layer. */
  readonly #topOf: (imageId: string) => Promise<string>;
  readonly #mounts = new Map<string, SnapshotMount[]>();
  readonly #specs = new Map<string, OciSpec>();
  readonly #expected = new Map<string, Promise<unknown>>();
  /** Containers known to have no task, because this daemon created them or deleted their task. */
  readonly #idle = new Set<string>();

  constructor(containerd: Containerd, topOf: (imageId: string) => Promise<string>) {
    this.#containerd = containerd;
    this.#topOf = topOf;
  }

  /** The image of every container in containerd, including those of other engines. */
  async madeFrom(): Promise<{ id: string; imageId: string }[]> {
    const { containers } = await this.#containerd.containers.list({}, this.#containerd.call());
    return containers.map(({ id, labels }) => ({ id, imageId: labels[IMAGE] ?? "" }));
  }

  /** Resolves the inputs of `create`, and verifies that the images exist. */
  async basisOf(spec: RootfsSpec): Promise<Basis> {
    return {
      parent: spec.chain ?? (await this.#topOf(spec.imageId)),
      labels: { [IMAGE]: spec.imageId, ...(await this.#gcLabelsFor(spec.mountedImages ?? [])) },
    };
  }

  /** Registers a background creation. `mountsOf` waits for it and rethrows its error. */
  expect(id: string, made: Promise<unknown>): void {
    this.#expected.set(id, made);
  }

  /** Waits for all background creations. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#expected.values());
  }

  /** Creates the record and snapshot if needed, and returns the snapshot's mounts. */
  async create(spec: RootfsSpec, basis?: Basis): Promise<SnapshotMount[]> {
    const { id } = spec;
    const known = this.#mounts.get(id);
    if (known) return known;
    const { containers, snapshots } = this.#containerd;
    const call = this.#containerd.call();
    if (spec.directory !== undefined) return await this.#createOn(id, spec.directory);
    let made = false;
    try {
      const { parent, labels } = basis ?? (await this.basisOf(spec));
      const container = {
        id,
        labels,
        runtime: { name: SHIM },
        spec: specAny({}),
        snapshotter: SNAPSHOTTER,
        snapshotKey: id,
      };
      made = (await allowExisting(containers.create({ container }, call))) !== undefined;
      if (made) this.#idle.add(id);
      const { mounts } =
        (await allowExisting(snapshots.prepare({ snapshotter: SNAPSHOTTER, key: id, parent }, call))) ??
        (await snapshots.mounts({ snapshotter: SNAPSHOTTER, key: id }, call));
      this.#mounts.set(id, mounts);
      this.#expected.delete(id);
      return mounts;
    } catch (error) {
      if (made) await ignoreNotFound(containers.delete({ id }, call)).catch(() => {});
      // An earlier daemon may have created the container, from an image that has since been removed.
      const before = made ? undefined : await this.#findMounts(id).catch(() => undefined);
      if (before) return before;
      throw translate(error);
    }
  }

  /** Creates a record without a snapshot. */
  async #createOn(id: string, directory: string): Promise<SnapshotMount[]> {
    const container = { id, runtime: { name: SHIM }, spec: specAny({}) };
    await allowExisting(this.#containerd.containers.create({ container }, this.#containerd.call())).catch((error) => {
      throw translate(error);
    });
    const mounts = [{ type: "bind", source: directory, options: ["bind", "rw"] }];
    this.#mounts.set(id, mounts);
    return mounts;
  }

  /**
   * Labels that protect the layers of mounted images from garbage collection, and identify them after the images are
   * removed.
   */
  async #gcLabelsFor(images: readonly string[]): Promise<Record<string, string>> {
    const tops = await Promise.all(images.map(async (id) => [id, await this.#topOf(id)] as const));
    const labels = tops.flatMap(([id, top], index) => [
      [`containerd.io/gc.ref.snapshot.${SNAPSHOTTER}/${index}`, top],
      [mounted(id), top],
    ]);
    return Object.fromEntries(labels);
  }

  /** The snapshot name of the topmost layer of an image that the container mounts. */
  async mountedTop(id: string, imageId: string): Promise<string> {
    const found = await ifFound(this.#containerd.containers.get({ id }, this.#containerd.call()));
    return found?.container?.labels[mounted(imageId)] ?? (await this.#topOf(imageId));
  }

  async mountsOf(id: string): Promise<SnapshotMount[]> {
    await this.#expected.get(id);
    return await this.#findMounts(id);
  }

  /** The container's layer directories, the writable one first. */
  async layersOf(id: string): Promise<string[]> {
    return layersOf(await this.mountsOf(id));
  }

  async #findMounts(id: string): Promise<SnapshotMount[]> {
    const known = this.#mounts.get(id);
    if (known) return known;
    const found = await ifFound(
      this.#containerd.snapshots.mounts({ snapshotter: SNAPSHOTTER, key: id }, this.#containerd.call()),
    );
    if (!found) throw notFound(`No such container: ${id}`);
    this.#mounts.set(id, found.mounts);
    return found.mounts;
  }

  /** Resolves "user[:group]" with the container's account files. `groups` are supplementary groups. */
  async userOf(id: string, user: string, groups: readonly string[] = []): Promise<ResolvedUser> {
    return userIn(await this.layersOf(id), user, groups);
  }

  /** The OCI spec of the last start. */
  async specOf(id: string): Promise<OciSpec> {
    const spec = await this.findSpec(id);
    if (!spec) throw notFound(`No such container: ${id}`);
    return spec;
  }

  /** Undefined if the container does not exist or was never started. */
  async findSpec(id: string): Promise<OciSpec | undefined> {
    const known = this.#specs.get(id);
    if (known) return known;
    const found = await ifFound(this.#containerd.containers.get({ id }, this.#containerd.call()));
    const spec = readRecord(found?.container?.spec);
    if (spec) this.#specs.set(id, spec);
    return spec;
  }

  /** Whether the spec is cached, because this daemon has started or queried the container. */
  knows(id: string): boolean {
    return this.#specs.has(id);
  }

  /** Whether the container is known to have no task. */
  isIdle(id: string): boolean {
    return this.#idle.has(id);
  }

  /** Records that containerd has deleted the task. */
  ended(id: string): void {
    this.#idle.add(id);
  }

  /** Stores the spec for the next task. Call `started` once that runs. */
  async setSpec(id: string, spec: OciSpec): Promise<void> {
    this.#idle.delete(id);
    const { containers } = this.#containerd;
    const change = { container: { id, spec: specAny(spec) }, updateMask: { paths: ["spec"] } };
    await containers.update(change, this.#containerd.call({ timeoutMs: UPDATE_TIMEOUT_MS }));
  }

  started(id: string, spec: OciSpec): void {
    this.#specs.set(id, spec);
  }

  /** Deletes the record and the writable layer, where they exist. */
  async remove(id: string): Promise<void> {
    const { containers, snapshots } = this.#containerd;
    const call = this.#containerd.call();
    await Promise.all([
      ignoreNotFound(snapshots.remove({ snapshotter: SNAPSHOTTER, key: id }, call)),
      ignoreNotFound(containers.delete({ id }, call)),
    ]);
    this.#expected.delete(id);
    this.#mounts.delete(id);
    this.#specs.delete(id);
    this.#idle.delete(id);
  }
}

/** Resolves to undefined if containerd responds with ALREADY_EXISTS. */
export async function allowExisting<T>(promise: Promise<T>): Promise<T | undefined> {
  try {
    return await promise;
  } catch (error) {
    if (isAlreadyExists(error)) return undefined;
    throw error;
  }
}

export function userIn(layers: readonly string[], user: string, groups: readonly string[] = []): ResolvedUser {
  return resolveUser(user, groups, {
    passwd: readInLayers(layers, "/etc/passwd") ?? "",
    group: readInLayers(layers, "/etc/group") ?? "",
  });
}
