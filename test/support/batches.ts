/**
 * Which files of tests share a process. A unit test takes milliseconds, and loading what it tests half a second: so those of one
 * folder are loaded once.
 */
export interface Batch {
  /** The file, or the folder of several. */
  readonly name: string;
  readonly files: readonly string[];
}

/** Drives daemons, peers or namespaces, in real time. */
export const needsMachine = (file: string): boolean => file.endsWith(".root.test.ts") || !file.startsWith("test/unit/");

/** `isApart`: the file is to have a process of its own all the same. */
export function batchesOf(files: readonly string[], isApart: (file: string) => boolean): Batch[] {
  const folderOf = (file: string) => `${file.split("/", 3).join("/")}/`;
  const groups = Map.groupBy(files, (file) => (needsMachine(file) || isApart(file) ? file : folderOf(file)));
  return [...groups].map(([folder, all]) => ({ name: all.length > 1 ? folder : (all[0] ?? folder), files: all }));
}
