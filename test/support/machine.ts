/**
 * A Debian with systemd, as users have it: made once by mmdebstrap, copied for each machine, booted by systemd-nspawn in a
 * network namespace of its own. Machines of one `site` reach each other over a switch and nobody else. It is Debian 12, unless
 * SKEIN_DEBIAN says another one, such as trixie.
 *
 *   await using site = await openSite("10.63.0.0/24");
 *   const one = await site.machine("one");
 *   await one.run("systemctl is-system-running");
 *
 * What a package of ours depends on lies in apt's cache there: `apt-get install` works without a network.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { readFileIfAny } from "../../src/base/storage/file.ts";
import { childrenOf } from "../../src/base/process/process.ts";
import { cgroupTrees } from "../../src/kernel/process/cgroup.ts";
import { TIMEOUT_SCALE } from "../../src/lab/host.ts";
import { madeOnce } from "./fixture-cache.ts";

const cache = new URL("../../.cache/hosts", import.meta.url).pathname;
const debian = process.env.SKEIN_DEBIAN ?? "bookworm";
const base = join(cache, debian);
const BOOT_MS = 120_000 * TIMEOUT_SCALE;
/** A command that enters a machine is still in a cgroup outside of it. */
const ENTER = `for tree in /sys/fs/cgroup /sys/fs/cgroup/systemd; do
  [ ! -e $tree/user.slice/cgroup.procs ] || echo $$ >$tree/user.slice/cgroup.procs
done`;
const sources = [debian, `${debian}-updates`]
  .map((suite) => `deb http://deb.debian.org/debian ${suite} main\n`)
  .concat(`deb http://deb.debian.org/debian-security ${debian}-security main\n`);
const included = "systemd,systemd-sysv,dbus,iproute2,ca-certificates,procps,less,netbase,ifupdown,busybox-static";
/** What Skein's package depends on, and what hosts have beside it. */
const cached = "libnftables1 containerd runc crun tini systemd-resolved firewalld docker.io";
/** Made once for each of these lists. */
const recipe = `${sources.join("")}${included}\n${cached}\n`;

export interface Outcome {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

function host(command: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { encoding: "utf8", maxBuffer: 2 ** 26 });
  if (error) throw error;
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${stderr || stdout}`);
  return stdout;
}

/** The tree that machines are copies of. */
function makeBase(): void {
  if (readFileIfAny(`${base}.recipe`) === recipe) return;
  mkdirSync(cache, { recursive: true });
  const fresh = `${base}.new`;
  for (const old of [base, fresh]) rmSync(old, { recursive: true, force: true });
  const list = join(cache, "sources.list");
  writeFileSync(list, sources.join(""));
  host(
    "mmdebstrap",
    "--quiet",
    "--variant=minbase",
    "--skip=cleanup/apt",
    `--include=${included}`,
    debian,
    fresh,
    list,
  );
  host("cp", "-L", "/etc/resolv.conf", join(fresh, "etc/resolv.conf"));
  // As minimal images of clouds have it.
  writeFileSync(join(fresh, "etc/apt/apt.conf.d/minimal"), 'APT::Install-Recommends "false";\n');
  host("chroot", fresh, "apt-get", "install", "-y", "-q", "--download-only", ...cached.split(" "));
  rmSync(join(fresh, "etc/resolv.conf"));
  renameSync(fresh, base);
  writeFileSync(`${base}.recipe`, recipe);
}

/** Machines that one test process made, by the names of what they have on this one. */
const prefix = "skein-site-";

/** What a killed test left: its machines died with it. */
function removeStale(): void {
  const isGone = (name: string) => !existsSync(`/proc/${name.slice(prefix.length).split("-")[0]}`);
  const named = (dir: string) => (existsSync(dir) ? readdirSync(dir) : []).filter((name) => name.startsWith(prefix));
  for (const tree of trees()) for (const name of named(tree).filter(isGone)) removeCgroup(join(tree, name));
  for (const name of named("/run/netns").filter(isGone)) host("ip", "netns", "delete", name);
  for (const name of named(cache).filter(isGone)) rmSync(join(cache, name), { recursive: true, force: true });
}

/** Every cgroup hierarchy of this machine; one where there are no older ones. The one that can end processes comes first. */
const trees = () => {
  const isUnified = (tree: string) => Number(existsSync(join(tree, "cgroup.controllers")));
  return cgroupTrees().roots.toSorted((a, b) => isUnified(b) - isUnified(a));
};

/** With all that runs in it: a machine does not end with its systemd-nspawn. */
function removeCgroup(path: string): void {
  if (existsSync(join(path, "cgroup.kill"))) {
    writeFileSync(join(path, "cgroup.kill"), "1");
    const isPopulated = () => readFileSync(join(path, "cgroup.events"), "utf8").includes("populated 1");
    for (let tries = 0; tries < 100 && isPopulated(); tries++) spawnSync("sleep", ["0.1"]);
  }
  spawnSync("find", [path, "-depth", "-type", "d", "-exec", "rmdir", "{}", "+"], { stdio: "ignore" });
}

/** What `openSite` wants a network for. */
export const prepareMachines = (): void => madeOnce(makeBase);

export interface Site extends AsyncDisposable {
  /** This end of the switch, in a network namespace of its own: the machines' gateway and name server. */
  readonly gateway: { readonly address: string; readonly netns: string };
  /**
   * Boots a machine with the next address. Its cgroups are of version 2, where it has the controllers that this machine does not
   * use by version 1, or of version 1, by which Debian 13 no longer boots.
   */
  machine(name: string, cgroups?: 1 | 2): Promise<Machine>;
}

/** `trees`: the directory for what the machines write. Engines in them want one that is no overlay. */
export async function openSite(subnet: string, { trees: dir = cache } = {}): Promise<Site> {
  removeStale();
  prepareMachines();
  const id = `${prefix}${process.pid}`;
  const net = subnet.replace(/\.0\/24$/, "");
  const machines: Machine[] = [];
  host("ip", "netns", "add", id);
  const gateway = { address: `${net}.1`, netns: `/run/netns/${id}` };
  host("ip", "-n", id, "link", "add", "switch", "up", "type", "bridge");
  host("ip", "-n", id, "addr", "add", `${gateway.address}/24`, "dev", "switch");
  return {
    gateway,
    async machine(name, cgroups = 2) {
      const made = new Machine(`${id}-${name}`, name, `${net}.${11 + machines.length}`, id, cgroups, dir);
      machines.push(made);
      host("cp", "-a", "--reflink=auto", base, made.root);
      writeFileSync(join(made.root, "etc/hostname"), `${name}\n`);
      writeFileSync(join(made.root, "etc/resolv.conf"), `nameserver ${gateway.address}\n`);
      // No power fails here: dpkg need not wait for the disk with each file.
      writeFileSync(join(made.root, "etc/dpkg/dpkg.cfg.d/unsafe-io"), "force-unsafe-io\n");
      await made.boot();
      return made;
    },
    async [Symbol.asyncDispose]() {
      for (const each of machines) await each.remove();
      host("ip", "netns", "delete", id);
    },
  };
}

/** A command there that makes the image box:1 of busybox; its containers are stopped by SIGINT. */
export const boxImage = `set -e
mkdir -p image/bin
cp /bin/busybox image/bin/
for name in sh cat sleep httpd wget ping nslookup; do ln -sf busybox image/bin/$name; done
tar -C image -c . | docker import --change 'STOPSIGNAL SIGINT' - box:1`;

export class Machine {
  readonly name: string;
  readonly address: string;
  /** Its file system, as this machine sees it. */
  readonly root: string;
  readonly #id: string;
  readonly #site: string;
  readonly #cgroups: 1 | 2;
  #nspawn: ChildProcess | undefined;
  #ended: Promise<unknown> = Promise.resolve();

  constructor(id: string, name: string, address: string, site: string, cgroups: 1 | 2, dir: string) {
    this.#cgroups = cgroups;
    this.#id = id;
    this.#site = site;
    this.name = name;
    this.address = address;
    this.root = join(dir, id);
  }

  async boot(): Promise<void> {
    const id = this.#id;
    // As after a real boot: nothing of the last one's network is there.
    host("ip", "netns", "add", id);
    const port = `p${this.address.split(".").at(-1)}`;
    // The kernel may still be busy with what a machine had that was cut off.
    spawnSync("ip", ["-n", this.#site, "link", "delete", port], { stdio: "ignore" });
    host("ip", "-n", this.#site, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", id);
    host("ip", "-n", this.#site, "link", "set", port, "master", "switch", "up");
    host("ip", "-n", id, "addr", "add", `${this.address}/24`, "dev", "eth0");
    for (const link of ["lo", "eth0"]) host("ip", "-n", id, "link", "set", link, "up");
    host("ip", "-n", id, "route", "add", "default", "via", this.address.replace(/\d+$/, "1"));
    const options = [
      ...["--quiet", "--boot", "--keep-unit", "--register=no", "--kill-signal=SIGRTMIN+4", "--console=pipe"],
      ...[`--directory=${this.root}`, `--machine=${this.name}`, `--network-namespace-path=/run/netns/${id}`],
      ...[
        "--capability=all",
        "--system-call-filter=bpf keyctl add_key request_key perf_event_open",
        "--resolv-conf=off",
      ],
    ];
    // In a cgroup of its own in each hierarchy: systemd-nspawn puts what it starts below that.
    const enter = trees().map((tree) => `mkdir -p ${tree}/${id} && echo $$ >${tree}/${id}/cgroup.procs || :`);
    const script = `${enter.join("\n")}\nexec setpriv --pdeathsig KILL systemd-nspawn "$@"`;
    this.#nspawn = spawn("sh", ["-c", script, "sh", ...options], {
      stdio: ["ignore", "pipe", "pipe"],
      env: {
        ...process.env,
        SYSTEMD_NSPAWN_UNIFIED_HIERARCHY: this.#cgroups === 2 ? "1" : "0",
        SYSTEMD_NSPAWN_API_VFS_WRITABLE: "network",
      },
    });
    let said = "";
    const hear = (data: Buffer) => {
      said = `${said}${data}`.slice(-4000);
    };
    this.#nspawn.stdout?.on("data", hear);
    this.#nspawn.stderr?.on("data", hear);
    this.#ended = new Promise((resolve) => this.#nspawn?.once("exit", resolve));
    const until = performance.now() + BOOT_MS;
    for (;;) {
      const { stdout } = await this.attempt("systemctl is-system-running");
      if (/^(running|degraded)$/m.test(stdout)) break;
      if (this.#nspawn.exitCode !== null || performance.now() > until)
        throw new Error(`${this.name} does not boot:\n${said}`);
      await sleep(200);
    }
    // systemd-nspawn gives controllers of version 1 to read only; what is seen of them there is the machine's own part.
    if (this.#cgroups === 1) await this.run("for tree in /sys/fs/cgroup/*; do mount -o remount,bind,rw $tree; done");
  }

  /** A command line of a shell there, as root. */
  attempt(command: string, options: { env?: Record<string, string>; timeout?: number } = {}): Promise<Outcome> {
    const [leader] = childrenOf(this.#nspawn?.pid ?? 0);
    if (!leader) return Promise.resolve({ code: -1, stdout: "", stderr: `${this.name} is down` });
    const env = {
      ...{ PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", HOME: "/root", LANG: "C.UTF-8" },
      ...options.env,
    };
    const args = ["--target", String(leader), "--all", "--wdns=/root", "sh", "-c", `${ENTER}\n${command}`];
    return new Promise((resolve) => {
      const child = spawn("nsenter", args, {
        env,
        stdio: ["ignore", "pipe", "pipe"],
        timeout: options.timeout ?? 300_000 * TIMEOUT_SCALE,
      });
      let stdout = "";
      let stderr = "";
      child.stdout.setEncoding("utf8").on("data", (text: string) => (stdout += text));
      child.stderr.setEncoding("utf8").on("data", (text: string) => (stderr += text));
      child.on("error", (error) => resolve({ code: -1, stdout, stderr: error.message }));
      child.on("close", (code) => resolve({ code: code ?? -1, stdout, stderr }));
    });
  }

  /** As `attempt`; throws when it fails, and gives what it printed. */
  async run(command: string, options: { env?: Record<string, string>; timeout?: number } = {}): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(command, options);
    if (code !== 0) throw new Error(`${this.name}: ${command}: exit code ${code}\n${stdout}${stderr}`);
    return stdout.trimEnd();
  }

  /** Puts a file there. */
  copy(from: string, to: string): void {
    host("cp", from, join(this.root, to));
  }

  read(path: string): string {
    return readFileSync(join(this.root, path), "utf8");
  }

  /** `systemctl poweroff`; gives the milliseconds until it is off. */
  async powerOff(): Promise<number> {
    const began = performance.now();
    await this.attempt("systemctl poweroff");
    await this.#ended;
    const took = performance.now() - began;
    this.#clear();
    return took;
  }

  /** As when its power fails. */
  async cut(): Promise<void> {
    if (this.#nspawn?.exitCode === null && this.#nspawn.signalCode === null) {
      this.#nspawn.kill("SIGKILL");
      await this.#ended;
    }
    this.#clear();
  }

  async remove(): Promise<void> {
    await this.cut();
    rmSync(this.root, { recursive: true, force: true });
  }

  #clear(): void {
    for (const tree of trees()) if (existsSync(join(tree, this.#id))) removeCgroup(join(tree, this.#id));
    if (existsSync(`/run/netns/${this.#id}`)) host("ip", "netns", "delete", this.#id);
  }
}
