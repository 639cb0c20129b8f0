/**
 * A container's shim, started while containerd still writes down what it will run: 8 ms in which else nothing would happen. It
 * listens where containerd's starter of shims looks for one that is there already, as the containers of a pod have one together;
 * and our own (`containerd/shim-starter.ts`) need not even be that.
 *
 * Each has a directory of its own. What it logs is there, and in containerd's log when it has ended.
 */
import { createHash } from "node:crypto";
import {
  appendFileSync,
  chmodSync,
  closeSync,
  existsSync,
  mkdirSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { errnoOf, messageOf } from "../../base/errors.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import type { Logger } from "../../base/log.ts";
import { parentOf } from "../../base/process/process.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { unixListener } from "../../kernel/sockets/socket.ts";
import { posixSpawn } from "../../kernel/process/spawn.ts";
import { type OwnPaths, SHIM_OOM_SCORE, shimEnvironment } from "../containerd/config.ts";
import { READY, SHIM } from "../containerd/shim-starter.ts";
import { findProgram } from "../oci.ts";
import { shimAt } from "./shims.ts";

/** Where shims listen, whatever their containerd. */
const SOCKETS = "/run/containerd/s";
/** Every shim says so of itself. */
const isUsual = (line: string): boolean => line.includes("level=info");
/** An earlier shim of this container is on its way out, or the host is short of something just now. */
const passing = new Set(["EADDRINUSE", "EAGAIN", "EMFILE", "ENFILE", "ENOMEM", "ENOSPC"]);

export interface EarlyShim {
  /** containerd has made the task, whose first process is this one. */
  taken(pid: number): void;
  /** There may be a task: it is containerd's to end. */
  leave(): void;
  /** Ends it where there is no task. */
  end(): void;
}

export class EarlyShims {
  readonly #paths: OwnPaths;
  readonly #namespace: string;
  readonly #log: Logger;
  readonly #program = findProgram(SHIM);
  readonly #environment: readonly string[];
  /** Of the running containerd, which may be upgraded. */
  readonly #version: () => string;
  /** This containerd starts its own all the same. */
  #inVain = false;

  constructor(paths: OwnPaths, namespace: string, version: () => string, log: Logger) {
    this.#paths = paths;
    this.#namespace = namespace;
    this.#log = log;
    this.#version = version;
    const environment = Object.entries(shimEnvironment(paths, namespace));
    this.#environment = environment.flatMap(([name, value]) => (value === undefined ? [] : `${name}=${value}`));
  }

  /** A later containerd wants to be told more than an address. */
  get #answersAddress(): boolean {
    return /^v?1\./.test(this.#version());
  }

  /** Undefined where containerd starts it. */
  start(id: string): EarlyShim | undefined {
    if (this.#inVain || !this.#program) return undefined;
    const address = this.#addressOf(id);
    let pid: number;
    try {
      pid = this.#spawn(id, this.#program, address);
    } catch (error) {
      this.#answered(id);
      if (!passing.has(errnoOf(error) ?? "")) this.#giveUp(messageOf(error));
      return undefined;
    }
    let isTheirs = false;
    return {
      leave: () => {
        isTheirs = true;
      },
      taken: (first) => {
        isTheirs = true;
        this.#answered(id);
        // A process that has ended tells nothing: while it is reaped the kernel shows 0 for its parent.
        const parent = parentOf(first) ?? pid;
        if (parent === pid || shimAt(parent, this.#paths.socket, this.#namespace) !== id) return;
        this.#giveUp("containerd took another one");
        kill(pid);
      },
      end: () => {
        if (isTheirs) return;
        kill(pid);
        rmSync(address, { force: true });
        this.ended(id);
      },
    };
  }

  /** Where a container's shim listens, whoever started it. Undefined with a later containerd, whose shims serve another protocol. */
  socketOf(id: string): string | undefined {
    return this.#answersAddress ? this.#addressOf(id) : undefined;
  }

  #spawn(id: string, program: string, address: string): number {
    const cwd = this.#dirOf(id);
    mkdirSync(SOCKETS, { recursive: true, mode: 0o711 });
    const descriptor = unixListener(address);
    try {
      chmodSync(address, 0o600);
      mkdirSync(cwd, { recursive: true, mode: 0o700 });
      writeFileSync(`${cwd}/address`, `unix://${address}`);
      writeFileSync(`${cwd}/log`, "", { mode: 0o600 });
      const args = ["-namespace", this.#namespace, "-id", id, "-address", this.#paths.socket];
      const pid = posixSpawn(program, args, { cwd, descriptor, environment: this.#environment });
      if (this.#answersAddress) writeFileSync(`${cwd}/${READY}`, `unix://${address}\n${pid}\n`);
      try {
        writeFileSync(`/proc/${pid}/oom_score_adj`, String(SHIM_OOM_SCORE));
      } catch {
        // Not allowed everywhere, nor is it to containerd then.
      }
      return pid;
    } catch (error) {
      rmSync(address, { force: true });
      throw error;
    } finally {
      closeSync(descriptor);
    }
  }

  #giveUp(reason: string): void {
    this.#inVain = true;
    this.#log.warn("containers' shims are not started early any more", { reason });
  }

  /** The container's next shim is another one. */
  #answered(id: string): void {
    rmSync(`${this.#dirOf(id)}/${READY}`, { force: true });
  }

  /** Clears away after those that ended while no daemon ran; `ids`: whose shims run. */
  tidy(ids: ReadonlySet<string>): void {
    const dirs = existsSync(this.#paths.shims) ? readdirSync(this.#paths.shims) : [];
    for (const id of dirs) if (!ids.has(id)) this.ended(id);
  }

  /** The shim of a container is gone. */
  ended(id: string): void {
    const dir = this.#dirOf(id);
    const said = (readFileIfAny(`${dir}/log`) ?? "").split("\n").filter((line) => line !== "" && !isUsual(line));
    if (said.length > 0) appendFileSync(this.#paths.log, `${said.join("\n")}\n`);
    removeTree(dir);
  }

  #dirOf(id: string): string {
    return `${this.#paths.shims}/${id}`;
  }

  #addressOf(id: string): string {
    const name = createHash("sha256").update(`${this.#paths.socket}/${this.#namespace}/${id}`).digest("hex");
    return `${SOCKETS}/${name}`;
  }
}

function kill(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch (error) {
    if (errnoOf(error) !== "ESRCH") throw error;
  }
}
