/**
 * Compares image, archive, registry and log commands with this machine's Docker Engine. Each engine runs on its own lab
 * host, and the stock CLI uses them alternately. Needs root.
 * Usage: `npm run bench -- images [archives] [registry] [logs]`; the default is all of them.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { dockerOk } from "../src/lab/docker.ts";
import { hostOf } from "../src/lab/lab.ts";
import { TestLab } from "../test/support/lab.ts";
import { startRegistry } from "../test/support/registry.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const TIMES = 7;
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
  if (isSelected("archives")) await archives();
  if (isSelected("registry")) await registry();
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

async function registry(): Promise<void> {
  const skein = test.host("skein");
  await using open = await startRegistry({ scratch, state: hostOf(test.lab, "skein").state }, 5000, {
    address: skein.address,
  });
  const name = `${open.address}/HOST/image`;
  await compare("docker push, 40 MB", ["push", "-q", name], [...fill, ["commit", "filled", name], ["rm", "filled"]]);
  await compare("docker pull, 40 MB", ["pull", "-q", name], [["rmi", name]]);
}

async function logs(): Promise<void> {
  for (const host of [test.host("skein"), test.host("docker")])
    await dockerOk(host, ["run", "--name", "said", "alpine", "seq", "300000"]);
  await compare("docker logs, 300,000 lines", ["logs", "said"]);
}
