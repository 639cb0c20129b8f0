/**
 * Writes a container's /etc/hosts, resolv.conf and hostname at each start. Updates preserve edits made while it runs.
 */
import { join } from "node:path";
import type { ContainerSpec } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container, EtcTexts } from "../../store/container.ts";
import { linkersOf, linkHosts } from "./links.ts";
import {
  closeSync,
  ftruncateSync,
  mkdirWithParents,
  openForWriting,
  writeToDescriptor,
} from "../../../runtime/paths/calls.ts";
import { trustedPath } from "../../../runtime/paths/byte-paths.ts";
import { HeldFile } from "../../../runtime/paths/held-file.ts";
import { errnoOf } from "../../../base/errors.ts";
import { replaceFile } from "../../../base/storage/file.ts";

/** Files above this size are not updated: a container can make them as large as the disk. */
const MAX_FILE_BYTES = 4 * 1024 * 1024;

export function etcFiles(ctx: EngineContext, container: Container): NonNullable<ContainerSpec["etc"]> {
  const dir = ctx.registry.dir(container.id);
  return { hosts: join(dir, "hosts"), hostname: join(dir, "hostname"), resolvConf: join(dir, "resolv.conf") };
}

function desired(ctx: EngineContext, container: Container): EtcTexts {
  const { hosts, resolvConf } = ctx.network.files(container.id);
  return { hosts: hosts + linkHosts(ctx, container), resolvConf };
}

/** Writes all three files for a start. */
export function writeEtc(ctx: EngineContext, container: Container): void {
  const paths = etcFiles(ctx, container);
  container.etc = desired(ctx, container);
  mkdirWithParents(trustedPath(ctx.registry.dir(container.id)));
  const write = (path: string, text: string) => {
    // A container that shared the previous run's network may hold a file lease, which prevents writing in place.
    if (!overwrite(path, inBytes(text))) replaceFile(path, text, 0o644);
  };
  write(paths.hosts, container.etc.hosts);
  write(paths.resolvConf, container.etc.resolvConf);
  write(paths.hostname, `${container.record.config.Hostname}\n`);
}

/** Initializes the baseline for later updates of a container that a previous daemon started. */
export function adoptEtc(ctx: EngineContext, container: Container): void {
  if (ctx.network.sandbox(container.id)) container.etc = desired(ctx, container);
}

/** Updates the files after a running container's networks or links have changed. */
export function updateEtc(ctx: EngineContext, container: Container): void {
  // An exited container counts as running until it has left its networks.
  if (!ctx.network.sandbox(container.id)) return;
  const paths = etcFiles(ctx, container);
  const now = desired(ctx, container);
  const before = container.etc ?? { hosts: "", resolvConf: "" };
  container.etc = now;
  const hosts = now.hosts === before.hosts ? undefined : textOf(paths.hosts);
  if (hosts !== undefined) overwrite(paths.hosts, mergedHosts(hosts, inBytes(before.hosts), inBytes(now.hosts)));
  // Overwrite user edits, as Docker does: only the embedded resolver knows the DNS names of a newly connected network.
  if (now.resolvConf !== before.resolvConf) overwrite(paths.resolvConf, inBytes(now.resolvConf));
}

/** Like `updateEtc`, also for the containers that link to this one. */
export function updateLinked(ctx: EngineContext, container: Container): void {
  for (const affected of [container, ...linkersOf(ctx, container)]) updateEtc(ctx, affected);
}

/** Applies a change of the host's name servers, unless the user has edited the file. */
export function followDns(ctx: EngineContext, change: { containerId: string; from: string; to: string }): void {
  const container = ctx.registry.byId(change.containerId);
  if (!container) return;
  const path = etcFiles(ctx, container).resolvConf;
  if (container.etc) container.etc = { ...container.etc, resolvConf: change.to };
  if (textOf(path) === inBytes(change.from)) overwrite(path, inBytes(change.to));
}

/** Three-way merge: applies the line differences between `before` and `now` to `current`. */
function mergedHosts(current: string, before: string, now: string): string {
  if (current === before) return now;
  const lines = (text: string) => (text === "" ? [] : text.replace(/\n$/, "").split("\n"));
  const former = new Set(lines(before));
  const present = new Set(lines(now));
  const kept = lines(current).filter((line) => present.has(line) || !former.has(line));
  const known = new Set([...former, ...kept]);
  return [...kept, ...[...present].filter((line) => !known.has(line))].map((line) => `${line}\n`).join("");
}

/** Converts to a string with one character per byte, because a container may write arbitrary bytes. */
const inBytes = (text: string): string => Buffer.from(text).toString("latin1");

function textOf(path: string): string | undefined {
  try {
    using file = HeldFile.trusted(path);
    return file.read(MAX_FILE_BYTES)?.toString("latin1");
  } catch (error) {
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "EAGAIN") return undefined;
    throw error;
  }
}

/**
 * Writes in place, because the file is bind-mounted, and truncates last, so that a concurrent reader never sees it
 * empty. Returns false if a container holds a lease on the file, which would block the daemon for 45 s.
 */
function overwrite(path: string, text: string): boolean {
  using held = new DisposableStack();
  try {
    const fd = held.adopt(openForWriting(trustedPath(path), 0o644), closeSync);
    writeToDescriptor(fd, Buffer.from(text, "latin1"));
    ftruncateSync(fd, text.length);
    return true;
  } catch (error) {
    if (errnoOf(error) === "EAGAIN") return false;
    throw error;
  }
}
