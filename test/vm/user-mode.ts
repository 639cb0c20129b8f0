/**
 * Debian's User-mode Linux kernel, which runs as a process. Its package lacks WireGuard and the nftables features that
 * Skein uses, so they are built from the package's exact sources.
 */
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { lockCache } from "../../src/lab/cache-lock.ts";
import { type Kernel, must } from "./kernel.ts";

/** The result is cached in `cache`. Building it takes minutes and needs a compiler, flex and bison. */
export async function userModeKernel(cache: string): Promise<Kernel> {
  const root = join(cache, "user-mode");
  using _lock = await lockCache(cache);
  if (!existsSync(root)) await make(cache, root);
  const release = readdirSync(join(root, "lib", "modules"))[0];
  if (!release) throw new Error(`${root} has no modules: remove it`);
  return { machine: "user-mode", release, root, image: join(root, "linux.uml") };
}

async function make(cache: string, root: string): Promise<void> {
  const work = join(cache, `.work.${process.pid}`);
  rmSync(work, { recursive: true, force: true });
  mkdirSync(work, { recursive: true });
  try {
    const download = (name: string) => must(["apt-get", "-q", "-o", "APT::Sandbox::User=root", "download", name], work);
    const deb = (name: string) => {
      const found = readdirSync(work).find((file) => file.startsWith(name) && file.endsWith(".deb"));
      return found ? join(work, found) : Promise.reject(new Error(`apt-get downloaded no ${name}`));
    };
    await download("user-mode-linux");
    const kernel = await deb("user-mode-linux");
    const sources = /linux \(= ((\d+\.\d+)\S*)\)/.exec(await must(["dpkg-deb", "-f", kernel, "Built-Using"]));
    if (!sources) throw new Error("the package user-mode-linux does not say what it was built of");
    const [, version, series] = sources;
    await download(`linux-source-${series}=${version}`);
    await must(["sh", join(import.meta.dirname, "user-mode.sh"), kernel, await deb("linux-source"), work]);
    renameSync(join(work, "root"), root);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}
