/** Debian's kernel with all of its modules, downloaded and unpacked, never installed. */
import { mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { lockCache } from "../../src/lab/cache-lock.ts";
import { runCommand } from "../../src/lab/process.ts";

export interface Kernel {
  /** The type of machine that boots this kernel (`machine.ts`). */
  readonly machine: "emulated" | "user-mode";
  /** As `uname -r` says. */
  readonly release: string;
  /** The path of the kernel image. */
  readonly image: string;
  /** The folder with `lib/modules/<release>`. */
  readonly root: string;
}

/** Building a kernel on a busy machine is slow. */
const TIMEOUT_MS = 3_600_000;

export async function must(command: readonly string[], cwd?: string): Promise<string> {
  const whole = cwd === undefined ? command : ["env", "-C", cwd, ...command];
  const { code, stdout, stderr } = await runCommand(whole, { timeoutMs: TIMEOUT_MS });
  if (code !== 0) throw new Error(`${command.join(" ")}: ${stderr.trim()}`);
  return stdout;
}

/** Returns the kernel of `linux-image-amd64`, cached in `cache`. The cloud kernel is unsuitable because it lacks 9p. */
export async function debianKernel(cache: string): Promise<Kernel> {
  using _lock = await lockCache(cache);
  const found = kernelIn(cache);
  if (found) return found;
  const image = /Depends: (linux-image-\S+)/.exec(await must(["apt-cache", "depends", "linux-image-amd64"]))?.[1];
  if (!image) throw new Error("apt knows no linux-image-amd64: apt-get update");
  const work = join(cache, `.work.${process.pid}`);
  rmSync(work, { recursive: true, force: true });
  mkdirSync(join(work, "root"), { recursive: true });
  try {
    await must(["apt-get", "-q", "-o", "APT::Sandbox::User=root", "download", image], work);
    const deb = readdirSync(work).find((name) => name.endsWith(".deb"));
    if (!deb) throw new Error(`apt-get downloaded no ${image}`);
    await must(["dpkg-deb", "-x", join(work, deb), join(work, "root")]);
    const release = image.slice("linux-image-".length);
    await must(["depmod", "-b", join(work, "root"), release]);
    renameSync(join(work, "root"), join(cache, release));
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
  return kernelIn(cache) ?? Promise.reject(new Error(`${image} has no kernel in it`));
}

function kernelIn(cache: string): Kernel | undefined {
  const release = readdirSync(cache)
    .filter((name) => /^\d/.test(name))
    .sort()
    .at(-1);
  if (!release) return undefined;
  const root = join(cache, release);
  return { machine: "emulated", release, root, image: join(root, "boot", `vmlinuz-${release}`) };
}
