/**
 * Explains two reasons why a command cannot be executed, whose own messages mislead: the kernel reports a script with
 * CRLF line ends as "no such file or directory", and a shell reads a foreign binary as a script with a syntax error.
 */
import { posix } from "node:path";
import { list, str, struct } from "../../base/go-json.ts";
import { hostPlatform } from "../../base/platform.ts";
import { openTar } from "../../runtime/tar/read.ts";
import type { Containers } from "../types.ts";

const HEAD_BYTES = 256;
/** A command that cannot be executed prints no more characters than this. Runtimes differ in how they break them into lines. */
const MAX_OUTPUT_LENGTH = 1_000;
const DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const execError = /no such file|not found|exec format error|syntax error|illegal option|invalid option/i;

/** Architectures by the field `e_machine` of an ELF header. */
const machines = new Map([
  [3, "386"],
  [21, "ppc64le"],
  [22, "s390x"],
  [40, "arm"],
  [62, "amd64"],
  [183, "arm64"],
  [243, "riscv64"],
]);
/** The architectures that a host may run besides its own. */
const compatible: Readonly<Record<string, string>> = { amd64: "386" };

export const mayBeExecError = (lines: readonly string[]): boolean =>
  lines.join("\n").length <= MAX_OUTPUT_LENGTH && lines.some((line) => execError.test(line));

/** Judges a file by its first bytes. Returns "" if they show no fault. */
export function executableFault(path: string, head: Buffer, architecture = hostPlatform().architecture): string {
  const text = head.toString("latin1");
  if (text.startsWith("\x7fELF") && head.length >= 20) {
    const built = machines.get(head[5] === 2 ? head.readUInt16BE(18) : head.readUInt16LE(18)) ?? "an unknown one";
    const runs = built === architecture || built === compatible[architecture];
    return runs ? "" : `${path} is built for another architecture (${built}, but this node is ${architecture})`;
  }
  const isScript = text.startsWith("#!") || path.endsWith(".sh");
  return isScript && /^[^\n]*\r\n/.test(text) ? `${path} has CRLF line ends, which must be converted to LF` : "";
}

type Files = Pick<Containers, "inspect" | "archiveStat" | "archiveGet">;
const command = struct({ Path: str, Args: list(str), Config: struct({ Env: list(str), WorkingDir: str }) });
const link = struct({ linkTarget: str });

/** Checks the container's program, and a script among its first arguments, as in `sh start.sh`. */
export async function entrypointFault(containers: Files, id: string): Promise<string> {
  const { Path, Args, Config } = command(await containers.inspect(id), "");
  const dirs = (Config.Env.findLast((entry) => entry.startsWith("PATH="))?.slice(5) ?? DEFAULT_PATH).split(":");
  const script = Args.slice(0, 2)
    .map((argument) => argument.split(" ")[0] ?? "")
    .find((word) => word.endsWith(".sh"));
  for (const name of script ? [Path, script] : [Path]) {
    for (const dir of name.includes("/") ? ["."] : [...dirs, "."]) {
      const path = posix.resolve("/", Config.WorkingDir, dir, name);
      const head = await firstBytes(containers, id, path).catch(() => undefined);
      const fault = head && executableFault(path, head);
      if (fault) return fault;
      if (head) break;
    }
  }
  return "";
}

async function firstBytes(containers: Files, id: string, path: string): Promise<Buffer> {
  const { linkTarget } = link(await containers.archiveStat(id, path), "");
  const { body } = await containers.archiveGet(id, linkTarget || path);
  let head = Buffer.alloc(0);
  try {
    for await (const { stream } of openTar(body)) {
      for await (const chunk of stream) {
        head = Buffer.concat([head, chunk]);
        if (head.length >= HEAD_BYTES) break;
      }
      break;
    }
  } finally {
    body.destroy();
  }
  return head.subarray(0, HEAD_BYTES);
}
