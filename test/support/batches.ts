/**
 * Groups test files into processes. A unit test takes milliseconds, but loading the code under test takes half a
 * second, so the unit tests of a folder share one process.
 */
export interface Batch {
  /** The file, or the folder of several. */
  readonly name: string;
  readonly files: readonly string[];
}

/** Whether the file drives daemons, peers or namespaces in real time. */
export const needsMachine = (file: string): boolean => file.endsWith(".root.test.ts") || !file.startsWith("test/unit/");

/** Files for which `isApart` is true get their own process. */
export function batchesOf(files: readonly string[], isApart: (file: string) => boolean): Batch[] {
  const folderOf = (file: string) => `${file.split("/", 3).join("/")}/`;
  const groups = Map.groupBy(files, (file) => (needsMachine(file) || isApart(file) ? file : folderOf(file)));
  return [...groups].map(([folder, all]) => ({ name: all.length > 1 ? folder : (all[0] ?? folder), files: all }));
}
