/**
 * What containerd keeps of a container while nothing of it need run: its record, with the OCI spec of the last start, and
 * its snapshot.
 *
 * The record comes first, because it is a root for containerd's garbage collector: the snapshot is referred to before it
 * exists and needs no lease. Who deletes the record deletes what was written.
 */
import { notFound } from "../../base/errors.ts";
import { type Containerd, SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isAlreadyExists, translate } from "../containerd/errors.ts";
import { layersOf, readInLayers, type SnapshotMount } from "../rootfs.ts";
import type { OciSpec } from "../spec/oci.ts";
import { type ResolvedUser, resolveUser } from "../spec/user.ts";
import type { RootfsSpec } from "../types.ts";
import { readRecord, specAny } from "./encode.ts";

/** How long containerd may take to write a spec, ms. */
const UPDATE_MS = 120_000;
const SHIM = "io.containerd.runc.v2";
const IMAGE = "skein.image";
const mounted = (imageId: string): string => `skein.mounted/${imageId}`;

/** Of a container's record and snapshot: what images give to them. */
interface Basis {
  /** The snapshot that lies below its own. */
  readonly parent: string;
  readonly labels: Readonly<Record<string, string>>;
}

export class StoredContainers {
  readonly #containerd: Containerd;
  /** Name of the snapshot that an image's topmost layer is. */
  readonly #topOf: (imageId: string) => Promise<string>;
  readonly #mounts = new Map<string, SnapshotMount[]>();
  readonly #specs = new Map<string, OciSpec>();
  readonly #expected = new Map<string, Promise<unknown>>();
  /** Made, or cleared away after their end, by this daemon: nobody has to ask containerd whether they have a task. */
  readonly #idle = new Set<string>();

  constructor(containerd: Containerd, topOf: (imageId: string) => Promise<string>) {
    this.#containerd = containerd;
    this.#topOf = topOf;
  }

  /** Which image each container in containerd was made from, whoever made it. */
  async madeFrom(): Promise<{ id: string; imageId: string }[]> {
    const { containers } = await this.#containerd.containers.list({}, this.#containerd.call());
    return containers.map(({ id, labels }) => ({ id, imageId: labels[IMAGE] ?? "" }));
  }

  /** What `create` needs of images: their layers are there when this resolves. */
  async basisOf(spec: RootfsSpec): Promise<Basis> {
    return {
      parent: spec.chain ?? (await this.#topOf(spec.imageId)),
      labels: { [IMAGE]: spec.imageId, ...(await this.#keeping(spec.mountedImages ?? [])) },
    };
  }

  /** Record and snapshot are being made: who asks for them waits, and hears why they cannot be had. */
  expect(id: string, made: Promise<unknown>): void {
    this.#expected.set(id, made);
  }

  /** Until nothing is being made. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#expected.values());
  }

  /** Gives the mounts of a container's snapshot, made if it is not there. */
  async create(spec: RootfsSpec, basis?: Basis): Promise<SnapshotMount[]> {
    const { id } = spec;
    const known = this.#mounts.get(id);
    if (known) return known;
    const { containers, snapshots } = this.#containerd;
    const call = this.#containerd.call();
    let made = false;
    try {
      const { parent, labels } = basis ?? (await this.basisOf(spec));
      const container = {
        ...{ id, labels, runtime: { name: SHIM }, spec: specAny({}) },
        ...{ snapshotter: SNAPSHOTTER, snapshotKey: id },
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
      // One of an earlier daemon, whose image was forgotten since.
      const before = made ? undefined : await this.#findMounts(id).catch(() => undefined);
      if (before) return before;
      throw translate(error);
    }
  }

  /** Labels that keep the layers of images from containerd's collector, and remember them when the image is forgotten. */
  async #keeping(images: readonly string[]): Promise<Record<string, string>> {
    const tops = await Promise.all(images.map(async (id) => [id, await this.#topOf(id)] as const));
    const labels = tops.flatMap(([id, top], index) => [
      [`containerd.io/gc.ref.snapshot.${SNAPSHOTTER}/${index}`, top],
      [mounted(id), top],
    ]);
    return Object.fromEntries(labels);
  }

  /** Name of the snapshot that the topmost layer of an image is which the container was made to mount. */
  async mountedTop(id: string, imageId: string): Promise<string> {
    const found = await ifFound(this.#containerd.containers.get({ id }, this.#containerd.call()));
    return found?.container?.labels[mounted(imageId)] ?? (await this.#topOf(imageId));
  }

  async mountsOf(id: string): Promise<SnapshotMount[]> {
    await this.#expected.get(id);
    return await this.#findMounts(id);
  }

  /** The directories of its root file system, its own first. */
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

  /** Numbers of "user[:group]" by the container's own account files; `groups` are additional ones. */
  async userOf(id: string, user: string, groups: readonly string[] = []): Promise<ResolvedUser> {
    const layers = await this.layersOf(id);
    return resolveUser(user, groups, {
      passwd: readInLayers(layers, "/etc/passwd") ?? "",
      group: readInLayers(layers, "/etc/group") ?? "",
    });
  }

  /** The OCI spec of the last start. */
  async specOf(id: string): Promise<OciSpec> {
    const known = this.#specs.get(id);
    if (known) return known;
    const found = await ifFound(this.#containerd.containers.get({ id }, this.#containerd.call()));
    const spec = readRecord(found?.container?.spec);
    if (!spec) throw notFound(`No such container: ${id}`);
    this.#specs.set(id, spec);
    return spec;
  }

  /** Whether `specOf` knows the spec already: this daemon has started the container, or asked. */
  knows(id: string): boolean {
    return this.#specs.has(id);
  }

  /** Whether a container surely has no task. */
  isIdle(id: string): boolean {
    return this.#idle.has(id);
  }

  /** Its task is gone, by containerd's word. */
  ended(id: string): void {
    this.#idle.add(id);
  }

  /** What the next task runs by. `started` once it does. */
  async setSpec(id: string, spec: OciSpec): Promise<void> {
    this.#idle.delete(id);
    const { containers } = this.#containerd;
    const change = { container: { id, spec: specAny(spec) }, updateMask: { paths: ["spec"] } };
    await containers.update(change, this.#containerd.call({ timeoutMs: UPDATE_MS }));
  }

  started(id: string, spec: OciSpec): void {
    this.#specs.set(id, spec);
  }

  /** Deletes record and writable layer, whatever of them is there. */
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

/** Undefined where what was to be made is there already. */
export async function allowExisting<T>(promise: Promise<T>): Promise<T | undefined> {
  try {
    return await promise;
  } catch (error) {
    if (isAlreadyExists(error)) return undefined;
    throw error;
  }
}
