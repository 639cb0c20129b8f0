/** A Debian mirror and a snapshot archive on loopback. This process's apt is configured with that mirror only. */
import { hash } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { outputOf } from "../../../packaging/debian-archive.ts";
import type { LockedPackage } from "../../../packaging/lock.ts";
import { writeFileAtomicNoSync as write } from "../../../src/base/storage/file.ts";

const SNAPSHOT = "20260102T030405Z";
export const SNAPSHOTS = `archive/debian/${SNAPSHOT}`;
export const MIRROR = "our/mirror";

/** It has its own thread, because downloads block. Like Debian's, the snapshot archive redirects to its files. */
const SERVER = `
const { parentPort, workerData } = process.getBuiltinModule("worker_threads");
const server = process.getBuiltinModule("http").createServer(({ url }, response) => {
  if (url.startsWith("/archive/")) return response.writeHead(302, { location: "/file" + url }).end();
  process.getBuiltinModule("fs").readFile(workerData + decodeURIComponent(url.replace(/^.file/, "")), (error, body) => {
    response.statusCode = error ? 404 : 200;
    response.end(body);
  });
}).listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));`;

export async function localArchive() {
  const dir = mkdtempSync(join(tmpdir(), "skein-archive-"));
  const server = new Worker(SERVER, { eval: true, workerData: dir, execArgv: [] });
  const address = `http://127.0.0.1:${(await once(server, "message"))[0]}`;

  /** Publishes the package "tool" in `place`. Its program ends with its version. */
  function publish(place: string, version: string, program = "/bin/true"): LockedPackage {
    const tree = mkdtempSync(join(dir, "tree-"));
    write(join(tree, "DEBIAN/control"), `Package: tool\nVersion: ${version}\nArchitecture: all\n`, 0o644);
    write(join(tree, "usr/bin/tool"), Buffer.concat([readFileSync(program), Buffer.from(` ${version}`)]), 0o755);
    write(join(tree, "usr/share/doc/tool/copyright"), `the license of ${version}`, 0o644);
    const path = `pool/tool_${version}_all.deb`;
    mkdirSync(join(dir, place, "pool"), { recursive: true });
    outputOf("dpkg-deb", ["--nocheck", "-Znone", "--build", tree, join(dir, place, path)]);
    const sha256 = hash("sha256", readFileSync(join(dir, place, path)));
    return { version, source: `tool ${version}`, path, sha256, snapshot: SNAPSHOT };
  }

  // The machine's own release has version 1.0.
  const { path, sha256 } = publish(MIRROR, "1.0");
  const size = readFileSync(join(dir, MIRROR, path)).length;
  const index = `Package: tool\nVersion: 1.0\nArchitecture: all\nFilename: ${path}\nSize: ${size}\nSHA256: ${sha256}\n`;
  write(join(dir, MIRROR, "Packages"), index);
  write(join(dir, MIRROR, "Release"), `Label: Debian\nSHA256:\n ${hash("sha256", index)} ${index.length} Packages\n`);
  for (const part of ["var/lib/apt/lists/partial", "var/cache/apt/archives/partial"])
    mkdirSync(join(dir, part), { recursive: true });
  write(join(dir, "var/lib/dpkg/status"), "");
  write(join(dir, "etc/apt/sources.list"), `deb [trusted=yes] ${address}/${MIRROR} ./\n`);
  write(join(dir, "apt.conf"), `Dir "${dir}"; APT::Sandbox::User "root"; Acquire::http::Proxy "DIRECT";\n`);
  Object.assign(process.env, {
    APT_CONFIG: join(dir, "apt.conf"),
    SKEIN_DEBIAN_MIRROR: "",
    SKEIN_DEBIAN_SNAPSHOTS: `${address}/archive`,
  });
  outputOf("apt-get", ["--error-on=any", "update"]);

  async function close(): Promise<void> {
    await server.terminate();
    rmSync(dir, { recursive: true });
  }
  return { dir, address, publish, close };
}
