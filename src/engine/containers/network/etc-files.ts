/** /etc/hosts, resolv.conf and hostname of a container: new at each start. What somebody writes into them while it runs stays. */
import {
  closeSync,
  constants,
  ftruncateSync,
  mkdirSync,
  openSync,
  readFileSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type { ContainerSpec } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import type { Container, EtcTexts } from "../container.ts";
import { linkersOf, linkHosts } from "./links.ts";

/** Bytes. A container may make its files as large as the disk: those are left as they are. */
const LARGEST = 4 * 1024 * 1024;

export function etcFiles(ctx: EngineContext, container: Container): NonNullable<ContainerSpec["etc"]> {
  const dir = ctx.registry.dir(container.id);
  return { hosts: join(dir, "hosts"), hostname: join(dir, "hostname"), resolvConf: join(dir, "resolv.conf") };
}

function wanted(ctx: EngineContext, container: Container): EtcTexts {
  const { hosts, resolvConf } = ctx.network.files(container.id);
  return { hosts: hosts + linkHosts(ctx, container), resolvConf };
}

/** For a start. */
export function writeEtc(ctx: EngineContext, container: Container): void {
  const paths = etcFiles(ctx, container);
  container.etc = wanted(ctx, container);
  mkdirSync(ctx.registry.dir(container.id), { recursive: true });
  writeFileSync(paths.hosts, container.etc.hosts, { mode: 0o644 });
  writeFileSync(paths.resolvConf, container.etc.resolvConf, { mode: 0o644 });
  writeFileSync(paths.hostname, `${container.record.config.Hostname}\n`, { mode: 0o644 });
}

/** Of a container that an earlier daemon has started. */
export function adoptEtc(ctx: EngineContext, container: Container): void {
  if (ctx.network.sandbox(container.id)) container.etc = wanted(ctx, container);
}

/** Networks or links of a running container have changed. */
export function updateEtc(ctx: EngineContext, container: Container): void {
  // One that has ended counts as running until it has left its networks.
  if (!ctx.network.sandbox(container.id)) return;
  const paths = etcFiles(ctx, container);
  const now = wanted(ctx, container);
  const before = container.etc ?? { hosts: "", resolvConf: "" };
  container.etc = now;
  const hosts = now.hosts === before.hosts ? undefined : textOf(paths.hosts);
  if (hosts !== undefined) overwrite(paths.hosts, mergedHosts(hosts, inBytes(before.hosts), inBytes(now.hosts)));
  // As Docker: the names of a network that it joins are known to our resolver alone.
  if (now.resolvConf !== before.resolvConf) overwrite(paths.resolvConf, inBytes(now.resolvConf));
}

/** The same, and for those who link to it. */
export function updateLinked(ctx: EngineContext, container: Container): void {
  for (const one of [container, ...linkersOf(ctx, container)]) updateEtc(ctx, one);
}

/** The host's name servers changed. */
export function followDns(ctx: EngineContext, change: { containerId: string; from: string; to: string }): void {
  const container = ctx.registry.byId(change.containerId);
  if (!container) return;
  const path = etcFiles(ctx, container).resolvConf;
  if (container.etc) container.etc = { ...container.etc, resolvConf: change.to };
  if (textOf(path) === inBytes(change.from)) overwrite(path, inBytes(change.to));
}

/** `there`, with those lines taken out and put in by which `now` differs from `before`. */
function mergedHosts(there: string, before: string, now: string): string {
  if (there === before) return now;
  const lines = (text: string) => (text === "" ? [] : text.replace(/\n$/, "").split("\n"));
  const [former, present] = [new Set(lines(before)), new Set(lines(now))];
  const kept = lines(there).filter((line) => present.has(line) || !former.has(line));
  const known = new Set([...former, ...kept]);
  return [...kept, ...[...present].filter((line) => !known.has(line))].map((line) => `${line}\n`).join("");
}

/** Texts are strings with one character for each byte here, since a container may write any. */
const inBytes = (text: string): string => Buffer.from(text).toString("latin1");

function textOf(path: string): string | undefined {
  const size = statSync(path, { throwIfNoEntry: false })?.size;
  return size === undefined || size > LARGEST ? undefined : readFileSync(path, "latin1");
}

/** In place, since the file is mounted; and never empty, since somebody may read it just then. */
function overwrite(path: string, text: string): void {
  const fd = openSync(path, constants.O_WRONLY | constants.O_CREAT, 0o644);
  try {
    writeFileSync(fd, text, "latin1");
    ftruncateSync(fd, text.length);
  } finally {
    closeSync(fd);
  }
}
