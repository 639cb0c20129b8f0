/**
 * A virtual machine with Debian's kernel, for features that this machine's kernel may lack: IPVS, ipvlan, VLANs, ESP
 * and br_netfilter. It needs no special support from the host. One machine runs one command, which may be a whole
 * suite.
 *
 * Under QEMU emulation, programs run 6 times slower and start 35 times slower. In user mode, the kernel is a process on
 * this machine, and only system calls are slower.
 */
import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { errnoOf } from "../../src/base/errors.ts";
import { emulation } from "./emulation.ts";
import { writeInitramfs } from "./initramfs.ts";
import type { Kernel } from "./kernel.ts";

export interface MachineOptions {
  readonly kernel: Kernel;
  /** A shell script, whose output goes to this process's output. */
  readonly command: string;
  /** Whether the command reads this process's input. */
  readonly interactive?: boolean;
  /** Memory in MB, which also holds the files written inside. */
  readonly memory?: number;
  /** Whether the clock of a user-mode machine runs slowly (slow-clock.c). */
  readonly slowClock?: boolean;
  readonly signal?: AbortSignal;
}

/**
 * Boots a machine, runs the command with this machine's root mounted read-only, and always shuts it down.
 * @returns the command's exit status.
 * @throws if the machine exits without one; the message includes the tail of its console.
 */
export async function runInMachine(options: MachineOptions): Promise<number> {
  const dir = mkdtempSync(join(tmpdir(), "skein-vm-"));
  const files: Files = {
    initramfs: join(dir, "initramfs"),
    console: join(dir, "console"),
    status: join(dir, "status"),
    dir,
  };
  try {
    await writeInitramfs(files.initramfs, options.kernel, { command: options.command, exchange: dir });
    writeFileSync(files.status, "");
    const ended = await runToEnd(commands[options.kernel.machine](options, files), options, files);
    const code = readFileSync(files.status, "utf8").trim();
    if (/^\d+$/.test(code)) return Number(code);
    throw new Error(`the virtual machine ended without a result (${ended})\n${consoleTail(files)}`);
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

interface Files {
  readonly dir: string;
  readonly initramfs: string;
  readonly console: string;
  /** The file that receives the command's exit status. */
  readonly status: string;
}

const consoleTail = ({ console }: Files): string =>
  readFileSync(console, "utf8").trim().split("\n").slice(-60).join("\n");

const MEMORY = 6144;
/** The timeout for powering off after the command has finished. */
const POWER_OFF_TIMEOUT_MS = 60_000;

function compileLibrary(dir: string, name: string): string {
  const library = join(dir, `${name}.so`);
  execFileSync("gcc", ["-shared", "-fPIC", "-O2", "-Wl,-z,now", "-o", library, join(import.meta.dirname, `${name}.c`)]);
  return library;
}

const commands: Readonly<Record<Kernel["machine"], (options: MachineOptions, files: Files) => string[]>> = {
  emulated: ({ kernel, memory = MEMORY }, { initramfs, console, status }) => [
    "qemu-system-x86_64",
    // This model lacks AVX and five-level paging, which are slow to emulate.
    ...[...emulation, "-cpu", "Westmere", "-m", String(memory)],
    ...["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none"],
    ...["-kernel", kernel.image, "-initrd", initramfs],
    // On a busy host, the timer interrupt arrives too late for the kernel's boot check.
    ...[
      "-append",
      "no_timer_check console=ttyS0 quiet panic=-1 rdinit=/init mitigations=off norandmaps init_on_alloc=0",
    ],
    ...["-serial", `file:${console}`],
    ...["-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"],
    ...["-device", "virtio-serial-pci"],
    ...["-chardev", "stdio,id=output,signal=off", "-device", "virtserialport,chardev=output,name=output"],
    ...["-chardev", `file,id=status,path=${status}`, "-device", "virtserialport,chardev=status,name=status"],
  ],
  // Pin to one CPU: every system call switches between processes, which costs several times more across CPUs.
  "user-mode": ({ kernel, memory = MEMORY, slowClock }, { initramfs, console, dir }) => [
    ...["sh", "-c", 'exec taskset -c "$(($(nproc) - 1))" "$@" 3>"$0"', console],
    ...["env", `LD_PRELOAD=${compileLibrary(dir, "xstate")} ${slowClock ? compileLibrary(dir, "slow-clock") : ""}`],
    ...[kernel.image, `mem=${memory}M`, `initrd=${initramfs}`, "rdinit=/init", "quiet", "panic=-1", `uml_dir=${dir}`],
    ...["con=null", "con0=null,fd:3", "con1=fd:0,fd:1"],
  ],
};

/** Runs the machine until it exits, and kills it if this process is interrupted. */
function runToEnd(
  [program = "", ...args]: readonly string[],
  { signal, interactive }: MachineOptions,
  files: Files,
): Promise<string> {
  return new Promise((resolve, reject) => {
    // Stdin stays open, because at EOF QEMU would also close the machine's output. A user-mode machine consists of
    // several processes, which are killed as a group.
    const child = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"], detached: true });
    child.stdout.pipe(process.stdout, { end: false });
    if (interactive) process.stdin.pipe(child.stdin, { end: false });
    const kill = () => {
      try {
        if (child.pid !== undefined) process.kill(-child.pid, "SIGKILL");
      } catch (error) {
        if (errnoOf(error) !== "ESRCH") throw error;
      }
    };
    let since: number | undefined;
    const watch = setInterval(() => {
      if (statSync(files.status).size === 0) return;
      since ??= performance.now();
      if (performance.now() - since < POWER_OFF_TIMEOUT_MS) return;
      clearInterval(watch);
      console.error(`the virtual machine has ended its command and does not go off: killed\n${consoleTail(files)}`);
      kill();
    }, 1000);
    signal?.addEventListener("abort", kill);
    process.once("exit", kill);
    child.once("error", (error) => {
      clearInterval(watch);
      reject(error);
    });
    child.once("exit", (code, by) => {
      clearInterval(watch);
      signal?.removeEventListener("abort", kill);
      process.removeListener("exit", kill);
      kill();
      process.stdin.unpipe().pause();
      resolve(by ? `killed by ${by}` : `status ${code}`);
    });
  });
}
