/**
 * Runs the stock `docker stack deploy` on an upload. The CLI is confined to a private root directory that holds only
 * itself, the upload and a socket, so no path in a stack file can reach the host's files.
 */
import { type ExecFileException, execFile } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { copyFile, link, mkdir, mkdtemp, realpath, writeFile } from "node:fs/promises";
import { createServer, type RequestListener } from "node:http";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { errnoOf, invalid, SkeinError } from "../../base/errors.ts";
import { isCliNotice } from "../../base/stacks/endpoint.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { type StackUpload, TOOL_DIR, withUserPaths } from "./upload.ts";

/** The CLI asks a registry about each image, and one that is unreachable takes a while. */
const TIMEOUT_MS = 600_000;
const MAX_OUTPUT_BYTES = 4 << 20;
/** Earlier ones know only the file formats up to 3.9. */
const OLDEST_CLI = 23;
const STACK_FILE = ".stack-file.yml";

export interface DockerCli {
  readonly path: string;
  readonly libraries: readonly string[];
}

function execute(
  [command = "", ...args]: readonly string[],
  options: { env?: Record<string, string>; signal?: AbortSignal | undefined } = {},
): Promise<{ error: ExecFileException | null; stdout: string; stderr: string }> {
  return new Promise((resolve) => {
    const limits = { timeout: TIMEOUT_MS, maxBuffer: MAX_OUTPUT_BYTES, killSignal: "SIGKILL" } as const;
    execFile(command, args, { env: {}, cwd: "/", ...limits, ...options }, (error, stdout, stderr) =>
      resolve({ error, stdout, stderr }),
    ).stdin?.end();
  });
}

/** Finds a program in PATH, in /usr/sbin, or where Skein's package and `bin/setup` put the Docker CLI. */
function program(name: string): string {
  const dirs = [...(process.env.PATH ?? "").split(delimiter), "/usr/sbin", "/usr/lib/skein", "/usr/local/lib/skein"];
  const found = dirs
    .filter((dir) => dir.startsWith("/"))
    .map((dir) => join(dir, name))
    .find(existsSync);
  if (found) return found;
  throw new SkeinError(
    "unavailable",
    `stack files need the command ${name} on the console's host, and it was not found`,
  );
}

export async function findDockerCli(): Promise<DockerCli> {
  if (process.platform !== "linux")
    throw new SkeinError("notImplemented", "stack files need a console that runs on Linux; use docker stack deploy");
  const path = await realpath(program("docker"));
  // ldd fails for a static program, which has no libraries.
  const [linked, version] = await Promise.all([execute([program("ldd"), path]), execute([path, "--version"])]);
  const major = /^Docker version (\d+)\./.exec(version.stdout)?.[1];
  if (major === undefined)
    throw new SkeinError("unavailable", `stack files need Docker's CLI, and ${path} is another program`);
  if (Number(major) < OLDEST_CLI)
    throw new SkeinError(
      "unavailable",
      `stack files need Docker's CLI ${OLDEST_CLI} or later, and ${path} is ${major}`,
    );
  return { path, libraries: linked.stdout.match(/(?<=^\s*|=> )\/\S+/gm) ?? [] };
}

/** Fills the private root directory with the CLI, its libraries and the uploaded files. */
async function populate(root: string, cli: DockerCli, upload: StackUpload): Promise<void> {
  const place = async (path: string) => {
    await mkdir(dirname(join(root, path)), { recursive: true });
    return join(root, path);
  };
  for (const [from, to] of [[cli.path, `${TOOL_DIR}/docker`], ...cli.libraries.map((path) => [path, path])] as [
    string,
    string,
  ][]) {
    const source = await realpath(from);
    const target = await place(to);
    await link(source, target).catch(() => copyFile(source, target));
  }
  const file = Buffer.from(upload.file);
  for (const [path, content] of [[join(upload.directory, STACK_FILE), file] as const, ...upload.files]) {
    try {
      // Never overwrite a file: the CLI and its libraries may be hard links to the host's own files.
      await writeFile(await place(path), content, { flag: "wx", mode: 0o600 });
    } catch (error) {
      if (!["EEXIST", "EISDIR", "ENOTDIR", "ENAMETOOLONG"].includes(errnoOf(error) ?? "")) throw error;
      throw invalid(
        `invalid path ${withUserPaths(path)}: it is too long, or conflicts with another file or a directory`,
      );
    }
  }
}

export interface DeployRun {
  readonly cli: DockerCli;
  readonly stack: string;
  readonly upload: StackUpload;
  /** Serves the CLI's Engine API requests. */
  readonly engine: RequestListener;
  readonly signal?: AbortSignal;
}

/** Returns the CLI's warnings. Throws with its message if it fails. */
export async function runStackDeploy({ cli, stack, upload, engine, signal }: DeployRun): Promise<string[]> {
  const root = await mkdtemp(join(tmpdir(), "skein-stack-"));
  const server = createServer(engine);
  try {
    await populate(root, cli, upload);
    await once(server.listen(join(root, TOOL_DIR, "api")), "listening");
    // Without root, a user namespace grants the right to change the root directory.
    const confine = [
      ...(process.getuid?.() === 0 ? [] : [program("unshare"), "--map-root-user"]),
      program("chroot"),
      root,
    ];
    const docker = [`${TOOL_DIR}/docker`, "--config", `${TOOL_DIR}/config`, "--host", `unix://${TOOL_DIR}/api`];
    const deploy = ["stack", "deploy", "--compose-file", join(upload.directory, STACK_FILE), "--", stack];
    const { error, stderr } = await execute([...confine, ...docker, ...deploy], {
      env: { ...upload.variables },
      signal,
    });
    const lines = withUserPaths(stderr)
      .split("\n")
      .filter((line) => !isCliNotice(line));
    if (!error) return lines;
    if (error.killed) throw new SkeinError("unavailable", "docker stack deploy did not finish within ten minutes");
    if (/^\S*(?:unshare|chroot): /.test(stderr)) {
      throw new SkeinError("unavailable", `failed to confine the docker CLI: ${stderr.trim()}`, {
        hint: "run the console as root, or allow unprivileged user namespaces; TMPDIR must not be mounted noexec",
      });
    }
    const missing = /open (.+): no such file or directory/.exec(lines.at(-1) ?? "")?.[1];
    throw invalid(
      missing
        ? `the stack file refers to ${missing}, which is not among the uploaded files`
        : lines.join("\n") || error.message,
    );
  } finally {
    server.close();
    server.closeAllConnections();
    await removeTreeLater(root);
  }
}
