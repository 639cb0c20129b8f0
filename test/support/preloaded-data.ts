/**
 * Data of engines that have loaded images already. To load them takes a host most of the processor time of its start, and a run
 * of all tests starts more than a hundred. So one engine loads them for all, and the others begin with a copy of what it stored, as
 * after a new start. Nothing is kept between runs: what an engine stores is always of the sources under test.
 */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { terminate } from "../../src/base/process/process.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { type Collection, collections } from "../../src/lab/image/library.ts";
import { down, hostOf, up } from "../../src/lab/lab.ts";
import type { HostSpec } from "../../src/lab/spec.ts";
import { provisionImages } from "../../src/lab/demo.ts";

/** Says where the copies are, to all processes of a run. */
const VARIABLE = "SKEIN_TEST_SEEDS";
const LAB = { name: "seeds", subnet: "10.138.0.0/24", names: ["host"] };

const dataOf = (host: HostSpec): string => join(host.stateDir, "containerd/containerd");
const seedOf = (dir: string, images: readonly Collection[]): string => join(dir, images.join("+"));

function copy(from: string, to: string): void {
  mkdirSync(dirname(to), { recursive: true, mode: 0o711 });
  execFileSync("cp", ["-a", from, to]);
}

/** Makes them for this process and all that it starts. They go with the directory of the run. */
export async function makeSeeds(): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), "skein-seeds-"));
  try {
    await down(LAB.name);
    for (const [index, collection] of collections.entries()) {
      const lab = await up(LAB);
      const { host, state } = hostOf(lab, "host");
      await provisionImages(lab, collection);
      if (!state.daemon || !(await terminate(state.daemon, "SIGTERM", 20_000)))
        throw new Error("the engine does not end");
      copy(dataOf(host), seedOf(dir, collections.slice(0, index + 1)));
    }
  } catch (error) {
    removeTree(dir);
    throw error;
  } finally {
    await down(LAB.name);
  }
  process.env[VARIABLE] = dir;
}

/**
 * Gives hosts that are still to be started the first of the wanted images, as many as there is a copy with; not those of the real
 * engine.
 */
export function seed(hosts: readonly HostSpec[], wanted: readonly Collection[], dockerd: readonly string[] = []): void {
  const dir = process.env[VARIABLE];
  if (dir === undefined) return;
  const seeds = wanted.map((_, index) => seedOf(dir, wanted.slice(0, index + 1)));
  const best = seeds.findLast((path) => existsSync(path));
  if (best === undefined) return;
  for (const host of hosts) if (!dockerd.includes(host.name)) copy(best, dataOf(host));
}
