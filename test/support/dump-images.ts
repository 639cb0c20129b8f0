/** The images and the bucket of docs/examples/pg-dump.yml, with conda-forge's restic. Its rclone serves S3. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { probePort } from "../../src/base/net/tcp-probe.ts";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { writeCertificates } from "./certificates.ts";
import { condaPrefix } from "./conda.ts";
import { cachedArchive, resticImage, standIn } from "./stand-ins.ts";
import { eventually } from "./wait.ts";

export const S3_PROGRAMS = "restic-rclone";
export const s3Programs = (): string => condaPrefix(S3_PROGRAMS, "restic>=0.17", "rclone>=1.65");
const restic = (bundle?: string) => resticImage(join(s3Programs(), "bin/restic"), bundle);

/** The path of the archive with `postgres:17`, and a `restic/restic` that trusts no CA. The first call needs a network. */
export const dumpImagesArchive = (): Promise<string> =>
  cachedArchive("dump", async () => [await standIn("postgres"), await restic()]);

/**
 * Serves `directory`/s3/bucket over HTTPS and HTTP, with the guide's keys. Load `archives` in their order: the last one gives
 * restic's image the bucket's CA, as the original has the public ones.
 */
export async function serveBucket(directory: string, address: string) {
  mkdirSync(directory, { recursive: true });
  const { server } = await writeCertificates(directory, ["server"], [address]);
  const trusting = join(directory, "restic.tar");
  await writeArchive(trusting, [await restic(readFileSync(server.ca, "utf8"))]);
  const archives = [await dumpImagesArchive(), trusting];
  const files = ["--cert", server.cert, "--key", server.key, "--config", "", "--cache-dir", join(directory, "cache")];
  const servers = new AsyncDisposableStack();
  /** rclone's keys are all alike, so each one with other rights gets a port of its own. */
  async function serve(port: number, root: string, key: string, ...flags: string[]): Promise<string> {
    mkdirSync(join(directory, root, "bucket"), { recursive: true });
    const access = ["--addr", `tls://${address}:${port}`, "--auth-key", key, ...flags];
    const child = spawn(join(s3Programs(), "bin/rclone"), ["serve", "s3", ...access, ...files, join(directory, root)], {
      stdio: "ignore",
    });
    const exited = once(child, "exit");
    servers.defer(async () => void (child.kill() && (await exited)));
    await eventually("the S3 server listens", async () => (await probePort(address, port)) === "accepted");
    return `https://${address}:${port}/bucket`;
  }
  return {
    url: await serve(9000, "s3", "KEY-ID,SECRET-KEY", "--addr", `http://${address}:9001`),
    serveReadOnly: () => serve(9002, "s3", "READ-KEY-ID,READ-SECRET-KEY", "--read-only"),
    serveStaging: () => serve(9003, "staging", "STAGING-KEY-ID,STAGING-SECRET-KEY"),
    plainUrl: `http://${address}:9001/bucket`,
    archives,
    [Symbol.asyncDispose]: () => servers.disposeAsync(),
  };
}
