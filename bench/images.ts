/**
 * Compares image, archive, registry and log commands with this machine's Docker Engine. Each engine runs on its own lab
 * host, and the stock CLI uses them alternately. Needs root.
 * Usage: `npm run bench -- images [archives] [registry] [large] [disk] [logs]`; the default is all of them.
 */
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { dockerOk } from "../src/lab/docker.ts";
import { type FinishedLayer, writeArchive } from "../src/lab/image/archive.ts";
import { LayerWriter } from "../src/lab/image/layer.ts";
import { hostOf } from "../src/lab/lab.ts";
import { TestLab } from "../test/support/lab.ts";
import { startRegistry } from "../test/support/registry.ts";
import { processMs } from "./support/usage.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const TIMES = 7;
const MIB = 2 ** 20;
const LAYER_BYTES = 20 * MIB;
const write = "head -c 20000000 /dev/urandom > /bytes; seq 3000000 > /lines";
/** Runs a container that writes 20 MB of new random data and 20 MB of text. */
const fill = [
  ["rm", "-f", "filled"],
  ["run", "--name", "filled", "alpine", "sh", "-c", write],
];
const selection = process.argv.slice(2);
const isSelected = (word: string) => selection.length === 0 || selection.includes(word);
await using test = await TestLab.up("images", "10.74.2.0/24", {
  names: ["skein", "docker"],
  dockerd: ["docker"],
  images: ["basic"],
});
const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));
try {
  // This runs first, because the garbage of the other parts could be collected during the measurement.
  if (isSelected("disk")) await disk();
  if (isSelected("archives")) await archives();
  if (isSelected("registry")) await registry();
  if (isSelected("large")) await largePush();
  if (isSelected("logs")) await logs();
} finally {
  rmSync(scratch, { recursive: true });
}

/** `before` runs before each measured command. HOST in a command is replaced by the host's name. */
async function compare(name: string, command: readonly string[], before: readonly (readonly string[])[] = []) {
  const once = (which: string) => async () => {
    const host = test.host(which);
    const ask = (args: readonly string[]) =>
      dockerOk(
        host,
        args.map((arg) => arg.replace("HOST", which)),
        { timeoutMs: 120_000 },
      );
    for (const args of before) await ask(args);
    return await timed(() => ask(command));
  };
  row(name, "ms", ...(await inTurns(TIMES, once("skein"), once("docker"))));
}

async function archives(): Promise<void> {
  const saved = join(scratch, "HOST.tar");
  await compare("docker save, 24 MB", ["save", "-o", saved, "alpine"]);
  await compare("docker load, 24 MB that are there", ["load", "-q", "-i", saved]);
  await compare("docker commit, 40 MB written", ["commit", "filled", "made"], fill);
  const large = join(scratch, "HOST-large.tar");
  await compare(
    "docker load, 40 MB",
    ["load", "-q", "-i", large],
    [...fill, ["commit", "filled", "made"], ["save", "-o", large, "made"], ["rm", "filled"], ["rmi", "made"]],
  );
}

function openRegistry() {
  const { host, state } = hostOf(test.lab, "skein");
  return startRegistry({ scratch, state }, 5000, { address: host.address });
}

async function registry(): Promise<void> {
  await using open = await openRegistry();
  const name = `${open.address}/HOST/image`;
  await compare("docker push, 40 MB", ["push", "-q", name], [...fill, ["commit", "filled", name], ["rm", "filled"]]);
  await compare("docker pull, 40 MB", ["pull", "-q", name], [["rmi", name]]);
}

/** Pushes two new layers, one with 300 MB of random data and one with 40,000 small files, and measures the daemon's CPU time too. */
async function largePush(): Promise<void> {
  await using open = await openRegistry();
  const steps = [
    "head -c 300000000 /dev/urandom > /bytes",
    "mkdir /files; cd /files; read id </proc/sys/kernel/random/uuid; for n in $(seq 40000); do echo $id $n >$n; done",
  ];
  const cpu: [number[], number[]] = [[], []];
  const push = (which: string, side: 0 | 1) => async () => {
    const ask = (...args: string[]) => dockerOk(test.host(which), args, { timeoutMs: 300_000 });
    const name = `${open.address}/${which}/large`;
    await ask("tag", "alpine", name);
    await ask("push", "-q", name);
    for (const step of steps) {
      await ask("run", "--name", "step", name, "sh", "-c", step);
      await ask("commit", "step", name);
      await ask("rm", "step");
    }
    const pid = hostOf(test.lab, which).state.daemon?.pid ?? 0;
    const before = processMs(pid);
    const took = await timed(() => ask("push", "-q", name));
    cpu[side].push(processMs(pid) - before);
    await ask("rmi", name);
    return took;
  };
  const what = "docker push, 300 MB and 40,000 files";
  row(what, "ms", ...(await inTurns(3, push("skein", 0), push("docker", 1))), "≤ 1");
  row(`${what}: the daemon's CPU time`, "ms", ...cpu, "≤ 1");
}

/** Measures how much each engine's data grows. The image has real programs and data, so it compresses like a real one. */
async function disk(): Promise<void> {
  await using open = await openRegistry();
  const layers = await Promise.all(["/usr/bin", "/usr/lib", "/usr/share"].map(layerFrom));
  const growth = (which: string) => async () => {
    const name = `${open.address}/${which}/disk:latest`;
    const archive = join(scratch, "disk.tar");
    await writeArchive(archive, [{ tags: [name], layers, config: { Cmd: ["true"] } }]);
    const before = usedMib(which);
    await test.ok(which, "load", "-q", "-i", archive);
    await test.ok(which, "push", "-q", name);
    return usedMib(which) - before;
  };
  row("disk use after load and push, 60 MiB", "MiB", ...(await inTurns(1, growth("skein"), growth("docker"))));
}

function usedMib(which: string): number {
  const output = execFileSync("du", ["-sx", "--block-size=1", test.host(which).stateDir], { encoding: "utf8" });
  return Number.parseInt(output, 10) / MIB;
}

/** Fills a layer with the first files below `dir`. Large files are skipped, so that no single file dominates it. */
function layerFrom(dir: string): Promise<FinishedLayer> {
  const layer = new LayerWriter();
  let bytes = 0;
  for (const path of filesBelow(dir)) {
    const { size } = statSync(path);
    if (size > 2 * MIB) continue;
    layer.copy("/", path.slice(1));
    bytes += size;
    if (bytes >= LAYER_BYTES) return layer.finish();
  }
  throw new Error(`${dir} has too few files to fill a layer`);
}

function* filesBelow(dir: string): Generator<string> {
  for (const entry of readdirSync(dir, { withFileTypes: true })) {
    if (entry.isDirectory()) yield* filesBelow(join(dir, entry.name));
    else if (entry.isFile()) yield join(dir, entry.name);
  }
}

async function logs(): Promise<void> {
  for (const host of [test.host("skein"), test.host("docker")])
    await dockerOk(host, ["run", "--name", "said", "alpine", "seq", "300000"]);
  await compare("docker logs, 300,000 lines", ["logs", "said"]);
}
