/** Reads everything that this process syncs to a swarm directory, including files that are replaced a moment later. */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { identityOf, keyMatches, splitPem, WORKER_OU } from "../../src/swarm/ca/certificates.ts";

const privateKeys = /-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----/gs;

/** `exposed` lists the writes of a data key, or of any private key but a worker's. `locked` counts the encrypted ones. */
export function watchKeyWrites(stateDir: string) {
  const written: { path: string; text: string }[] = [];
  const { fsyncSync } = fs;
  fs.fsyncSync = (fd) => {
    const link = `/proc/self/fd/${fd}`;
    const path = fs.readlinkSync(link);
    if (path.startsWith(stateDir) && fs.fstatSync(fd).isFile())
      written.push({ path, text: fs.readFileSync(link, "utf8") });
    fsyncSync(fd);
  };
  syncBuiltinESMExports();
  return {
    get exposed(): string[] {
      const certificates = written
        .filter(({ path }) => path.includes("node.crt"))
        .flatMap(({ text }) => splitPem(text).slice(0, 1));
      const isWorkers = (key: string) =>
        certificates.some((cert) => identityOf(cert).ou === WORKER_OU && keyMatches(cert, key));
      const exposes = (text: string) =>
        text.includes("SKEIN DATA KEY") || !(text.match(privateKeys) ?? []).every(isWorkers);
      return written.filter(({ text }) => exposes(text)).map(({ path }) => path);
    },
    get locked(): number {
      return written.filter(({ text }) => text.includes("SKEIN LOCKED KEYS")).length;
    },
  };
}
