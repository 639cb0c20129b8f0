/** What the check before a start, and the search before a first pin, see of a simulated machine's volumes. */
import type { DeletionHost } from "../../../src/engine/volumes/deletion-reports.ts";
import type { DirectoryDisk, DirectoryRecords } from "../../../src/engine/volumes/directory-records.ts";
import type { FoundVolume } from "../../../src/swarm/calls/search-calls.ts";
import { EXTERNAL_VOLUME, type SimMachine } from "./machine.ts";

const ROW_BYTES = 1024;

export function describeSimVolume(machine: SimMachine, name: string): FoundVolume | undefined {
  if (name === EXTERNAL_VOLUME) return { name, dataId: "", generation: 0, hasOptions: true };
  if (!machine.volumes.has(name) && !machine.isSealed(name)) return undefined;
  const { rows, dataId = "", generation = 0 } = machine.describeVolume(name);
  const hasFiles = rows > 0 && !machine.isSealed(name) && !machine.unmounted.has(name);
  return {
    name,
    dataId,
    generation,
    neverHadFiles: rows === 0 && !machine.written.has(machine.volumes.get(name)) && !machine.isSealed(name),
    files: hasFiles ? { bytes: rows * ROW_BYTES, ageMs: 0, isPartial: false } : undefined,
  };
}

export const simDirectoryDisk = (machine: SimMachine): DirectoryDisk => ({
  async examine({ source }) {
    if (source.startsWith("/") || source === EXTERNAL_VOLUME || machine.isSealed(source)) return undefined;
    const path = `/volumes/${source}`;
    const content = machine.volumes.get(source);
    if (!content) return { path };
    if (!machine.inodes.has(content)) machine.inodes.set(content, machine.inodes.size);
    const volume = describeSimVolume(machine, source);
    const identity = machine.unmounted.has(source) ? "mount point" : String(machine.inodes.get(content));
    const hasFiles = volume?.files !== undefined;
    return {
      path,
      found: { identity, hasFiles, hasOnlyEmptyFiles: false, isVolatile: false, generation: volume?.generation || 1 },
    };
  },
  // On every machine, /link is a symbolic link to /.
  identify: async ({ source }, subpath) => `${source.replace(/^\/link\//, "/")}/${subpath}`,
  readRecords: () => machine.directoryRecords,
  writeRecords(text) {
    machine.directoryRecords = text;
  },
});

export const simDeletionHost = (machine: SimMachine, records: DirectoryRecords): DeletionHost => ({
  hasVolume: (name) => machine.volumes.has(name),
  describePinned(name) {
    const record = records.recordedDirectory(name);
    const { dataId = "", generation = 1 } = machine.describeVolume(name);
    const wasInUse = machine.pruneExemptions.volumes.includes(name);
    return record && { name, checkId: record.checkId, dataId, generation, wasInUse };
  },
  readReports: () => machine.deletionReports,
  writeReports(text) {
    machine.deletionReports = text;
  },
});
