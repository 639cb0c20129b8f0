/**
 * A manager's state kept and put back. Both work on the files of a host whose `skeind` is stopped; its containers run on.
 * The archive is a plain tar of `DATA-ROOT/swarm`: the store, certificates, keys. Whoever has it is a manager, so it is
 * made for root only; of a swarm with autolock the keys in it stay locked.
 */
import { spawnSync } from "node:child_process";
import { chmodSync, closeSync, existsSync, mkdirSync, openSync, readdirSync, renameSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { join, resolve } from "node:path";
import { Command } from "commander";
import { errnoOf, invalid, notFound, SkeinError } from "../base/errors.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { lockDataRoot } from "../engine/data-root.ts";
import { AddressBook } from "../swarm/manager/leadership/address-book.ts";
import { parseHostPort } from "../swarm/node/addresses.ts";
import { readState } from "../swarm/node/state-file.ts";

const DATABASE = "swarm/etcd/data/member/snap/db";
/** How long another manager is given to answer, ms. */
const ANSWER_MS = 1_500;

export function swarmCommand(): Command {
  const command = new Command("swarm").description("keep the state of a swarm's manager, and put it back");
  const dataRoot = ["--data-root <dir>", "the state of the host's skeind", "/var/lib/skein"] as const;
  command
    .command("backup <file>")
    .description("write the state of this host's manager into a new file; skeind must be stopped")
    .option(...dataRoot)
    .action((file: string, options: { dataRoot: string }) => {
      backup(options.dataRoot, resolve(file));
      process.stdout.write(`${file}: whoever has it has the swarm; keep it as you keep keys\n`);
    });
  command
    .command("restore <file>")
    .description("put a manager's state where there is none; skeind must be stopped")
    .option(...dataRoot)
    .option("--force", "also where a manager of that swarm answers")
    .action(async (file: string, options: { dataRoot: string; force?: boolean }) => {
      const others = await restore(options.dataRoot, resolve(file), options.force ?? false);
      process.stdout.write(
        others
          ? "restored. Start skeind, then begin the swarm anew with this manager: docker swarm init --force-new-cluster --advertise-addr ADDRESS\n"
          : "restored. Start skeind\n",
      );
    });
  return command;
}

function backup(dataRoot: string, file: string): void {
  if (!existsSync(join(dataRoot, DATABASE))) {
    throw new SkeinError("notFound", `there is no manager's state in ${join(dataRoot, "swarm")}`, {
      hint: "back up a manager; a worker has nothing that a new join would not give it",
    });
  }
  using _lock = lockState(dataRoot);
  checkUnused(dataRoot);
  const part = `${file}.part`;
  try {
    // Made before anything is in it: never readable by others, and never in the place of another backup.
    closeSync(openSync(file, "wx", 0o600));
  } catch (error) {
    if (errnoOf(error) === "EEXIST")
      throw new SkeinError("conflict", `${file} exists`, { hint: "choose another name" });
    throw error;
  }
  try {
    closeSync(openSync(part, "w", 0o600));
    tar("--create", "--file", part, "--directory", dataRoot, "swarm");
    renameSync(part, file);
  } catch (error) {
    for (const path of [part, file]) rmSync(path, { force: true });
    throw error;
  }
}

/** Tells whether the swarm had other managers. */
async function restore(dataRoot: string, file: string, force: boolean): Promise<boolean> {
  if (!existsSync(file)) throw notFound(`there is no file ${file}`);
  mkdirSync(dataRoot, { recursive: true, mode: 0o711 });
  using _lock = lockState(dataRoot);
  const place = join(dataRoot, "swarm");
  if (existsSync(place) && readdirSync(place).length > 0) {
    throw new SkeinError("conflict", `${place} holds the state of a swarm already`, {
      hint: "leave that swarm (docker swarm leave --force) or move it away first",
    });
  }
  const names = tar("--list", "--file", file).split("\n");
  if (!names.includes(DATABASE) || names.some((name) => name !== "" && !/^swarm\/(?!.*(^|\/)\.\.(\/|$))/.test(name))) {
    throw invalid(`${file} is no backup of a manager`);
  }
  const part = join(dataRoot, ".swarm-restore");
  removeTree(part);
  mkdirSync(part, { recursive: true, mode: 0o700 });
  try {
    tar("--extract", "--file", file, "--directory", part, "--same-permissions");
    chmodSync(join(part, "swarm"), 0o700);
    const managers = managersOf(join(part, "swarm"));
    const answers = force ? [] : await Promise.all(managers.map(isServed));
    const living = managers.find((_addr, index) => answers[index]);
    if (living) {
      throw new SkeinError("conflict", `the swarm of this backup lives: a manager answers on ${living}`, {
        hint:
          "an earlier state of one manager cannot go back into it: join it anew (docker swarm join-token manager tells how). " +
          "Where that is another swarm: --force",
      });
    }
    removeTree(place);
    renameSync(join(part, "swarm"), place);
    return managers.length > 1;
  } finally {
    removeTree(part);
  }
}

/** The addresses of all managers that a manager's state knows, its own among them. */
function managersOf(stateDir: string): string[] {
  const book = new AddressBook(stateDir);
  const own = readState(stateDir)?.advertiseAddr;
  return [...new Set([...book.nodes.flatMap((node) => book.addrOf(node) ?? []), ...(own ? [own] : [])])];
}

/** Whether somebody listens there. */
function isServed(address: string): Promise<boolean> {
  return new Promise((done) => {
    const { host, port } = parseHostPort(address, 2377);
    const socket = connect({ host, port, timeout: ANSWER_MS });
    const end = (answer: boolean) => () => {
      socket.destroy();
      done(answer);
    };
    socket.once("connect", end(true)).once("timeout", end(false)).once("error", end(false));
  });
}

const inUse = (dataRoot: string) =>
  new SkeinError("conflict", `the swarm's state in ${dataRoot} is in use`, {
    hint: "stop skeind first (after a kill -9 its etcd is still there: start it, then stop it); containers run on",
  });

/** Keeps skeind from starting meanwhile. Throws while it runs. */
function lockState(dataRoot: string): Disposable {
  const lock = lockDataRoot(dataRoot);
  if (!lock) throw inUse(dataRoot);
  return lock;
}

/** Throws while etcd has its database open: what is copied from under it would be torn. */
function checkUnused(dataRoot: string): void {
  const { status } = spawnSync("flock", ["--nonblock", join(dataRoot, DATABASE), "true"]);
  if (status !== 0) throw inUse(dataRoot);
}

function tar(...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync("tar", args, { encoding: "utf8" });
  if (status === 0) return stdout;
  throw new SkeinError("internal", `tar: ${stderr?.trim() || error?.message}`);
}
