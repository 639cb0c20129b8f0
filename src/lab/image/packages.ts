/**
 * Provides the files of Debian packages, either from this machine or by downloading and unpacking them without
 * installing.
 */
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { machine } from "node:os";
import { join, relative, resolve } from "node:path";
import { SkeinError } from "../../base/errors.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { lockCache } from "../cache-lock.ts";
import { runCommand } from "../process.ts";

/** Reports whether all of the packages are installed. */
export async function areInstalled(packages: readonly string[]): Promise<boolean> {
  const status = await runCommand(["dpkg-query", "--status", ...packages]).catch(() => undefined);
  return status?.stdout.match(/^Status: \w+ ok installed$/gm)?.length === packages.length;
}

/** Runs an apt-get command that downloads packages. If it fails, the package lists may be missing or out of date. */
async function download(args: readonly string[], packages: readonly string[], cwd: string): Promise<void> {
  const apt = (...words: string[]) =>
    runCommand(["apt-get", "-q", "-y", "-o", "APT::Sandbox::User=root", ...words], { cwd, timeoutMs: 300_000 });
  if ((await apt(...args, ...packages)).code === 0) return;
  await apt("update");
  const { code, stderr } = await apt(...args, ...packages);
  if (code === 0) return;
  throw new SkeinError("notFound", `cannot fetch Debian packages ${packages.join(", ")}`, {
    hint: stderr.trim().split("\n").at(-1) ?? "",
  });
}

async function extractAll(downloads: string, root: string): Promise<void> {
  for (const deb of readdirSync(downloads).filter((name) => name.endsWith(".deb"))) {
    const unpacked = await runCommand(["dpkg-deb", "-x", join(downloads, deb), root]);
    if (unpacked.code !== 0) throw new SkeinError("internal", `cannot unpack ${deb}: ${unpacked.stderr.trim()}`);
  }
}

/**
 * Returns the path of a BusyBox that uses this machine's libraries. Its package is unpacked rather than installed,
 * because it conflicts with busybox-static, which Ubuntu needs. busybox-static is no substitute: its shell prefers
 * applets to an image's programs.
 */
export async function dynamicBusybox(cache: string): Promise<string> {
  if (await areInstalled(["busybox"])) return "/bin/busybox";
  const path = resolve(cache, "busybox");
  if (existsSync(path)) return path;
  mkdirSync(cache, { recursive: true });
  using work = mkdtempDisposableSync(`${path}-`);
  await download(["download"], ["busybox"], work.path);
  await extractAll(work.path, work.path);
  const [program = "bin/busybox"] = globSync("{usr/,}bin/busybox", { cwd: work.path });
  renameSync(join(work.path, program), path);
  return path;
}

/**
 * Downloads and unpacks packages with their dependencies, unless they are cached.
 * @returns the directory that contains their files.
 * @throws notFound if apt cannot fetch them.
 */
export async function unpackPackages(cache: string, packages: readonly string[]): Promise<string> {
  const root = join(cache, "root");
  const stamp = join(
    cache,
    `have-${[...packages]
      .sort()
      .join("-")
      .replace(/[^\w-]/g, "_")}`,
  );
  if (existsSync(stamp)) return root;
  using _lock = await lockCache(cache);
  if (existsSync(stamp)) return root;
  const work = resolve(cache, "work");
  removeTree(work);
  removeTree(root);
  mkdirSync(join(work, "debs", "partial"), { recursive: true });
  mkdirSync(join(work, "root"));
  writeFileSync(join(work, "status"), "");
  const options = ["-o", `Dir::State::status=${work}/status`, "-o", `Dir::Cache::archives=${work}/debs`];
  await download([...options, "--download-only", "--no-install-recommends", "install"], packages, work);
  await extractAll(join(work, "debs"), join(work, "root"));
  renameSync(join(work, "root"), root);
  removeTree(work);
  writeFileSync(stamp, "");
  return root;
}

/**
 * Finds the shared libraries of a program within a root file system.
 * @returns paths relative to the root, including the dynamic loader.
 */
export async function librariesIn(root: string, program: string): Promise<string[]> {
  // A multiarch machine also has libraries of other architectures.
  const triple = `${machine()}-linux-gnu`;
  const paths = [`lib/${triple}`, `usr/lib/${triple}`].map((dir) => join(root, dir));
  const loader = ["lib64", "lib", `lib/${triple}`, `usr/lib/${triple}`]
    .map((dir) => join(root, dir))
    .filter((dir) => existsSync(dir))
    .flatMap((dir) => readdirSync(dir).map((name) => join(dir, name)))
    .find((path) => /\/ld-linux-(?:x86-64|aarch64)\.so\.\d$/.test(path));
  if (!loader) throw new SkeinError("internal", `no dynamic loader in ${root}`);
  // Clear the environment, or the loader would also list the libraries in LD_PRELOAD.
  const listed = await runCommand([loader, "--library-path", paths.join(":"), "--list", join(root, program)], {
    env: {},
  });
  if (listed.code !== 0) throw new SkeinError("internal", `${program}: ${listed.stderr.trim()}`);
  const found: string[] = [];
  for (const line of listed.stdout.split("\n")) {
    const path = /(?:=>\s+|^\s*)(\/\S+)\s+\(0x/.exec(line)?.[1];
    if (path?.startsWith(join(root, "/"))) found.push(relative(root, path));
    else if (path?.includes("/ld-linux")) found.push(relative(root, loader));
  }
  return [...new Set(found)];
}
