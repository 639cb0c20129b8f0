/** What a user uploads to deploy a stack, and its validation. Pure. */
import { posix } from "node:path";
import { parseDocument, visit } from "yaml";
import { invalid } from "../../base/errors.ts";
import { dict, str, struct } from "../../base/go-json.ts";

export interface StackUpload {
  /** The text of the stack file. */
  readonly file: string;
  /** The absolute directory that relative paths in the file start from. */
  readonly directory: string;
  /** The files that it refers to, by absolute path. */
  readonly files: ReadonlyMap<string, Buffer>;
  readonly variables: Readonly<Record<string, string>>;
}

/** Where `cli.ts` puts the CLI and its socket. */
export const TOOL_DIR = "/.docker-cli";

const NO_DIRECTORY_ROOT = "/.upload";
/**
 * The working directory if the upload names none. It is deep, so that paths with `..` stay below `NO_DIRECTORY_ROOT`.
 */
export const NO_DIRECTORY = `${NO_DIRECTORY_ROOT}${"/_".repeat(16)}`;

/** Whether a path was relative in the file although the upload names no directory. */
export const isUnanchored = (path: string): boolean => `${path}/`.startsWith(`${NO_DIRECTORY_ROOT}/`);

/** Shows the paths in a text as the user wrote them. */
export const withUserPaths = (text: string): string =>
  text.replace(/\/\.upload(?:\/_)*(?:\/|\b)/g, (found) => "../".repeat(16 - (found.split("/_").length - 1)) || "./");

const MAX_FILES = 1_000;
/** Uploads may not use these paths and variables, which would change what the CLI runs or where it connects. */
const reservedPaths = /^\/(?:\.docker-cli|(?:usr\/)?lib(?:32|64)?|etc\/ld[.-][^/]*)(?:\/|$)/;
const reservedVariables =
  /^(?:LD_.*|GLIBC_TUNABLES|GCONV_PATH|LOCPATH|GODEBUG|DOCKER_(?:HOST|CONTEXT|CONFIG|CERT_PATH|TLS|TLS_VERIFY|API_VERSION|AUTH_CONFIG|CUSTOM_HEADERS|CLI_.*|CONTENT_TRUST.*|(?:STACK_)?ORCHESTRATOR))$/;

const shape = struct({ file: str, directory: str, files: dict(str), variables: dict(str) });

function checkedPath(what: string, directory: string, path: string): string {
  const absolute = posix.resolve(directory, path);
  if (absolute.includes("\0") || absolute.length > 2_000) throw invalid(`invalid ${what}: ${JSON.stringify(path)}`);
  if (reservedPaths.test(absolute)) throw invalid(`invalid ${what}: ${absolute} is reserved for the docker CLI`);
  return absolute;
}

/** Validates an upload. In `body`, the files are base64-encoded and keyed by the paths that the stack file uses. */
export function parseUpload(body: unknown): StackUpload {
  const given = shape(body, "");
  if (given.file.trim() === "") throw invalid("expected a Compose file");
  if (given.directory !== "" && !given.directory.startsWith("/")) {
    throw invalid(`invalid directory ${given.directory}: expected an absolute path`);
  }
  const directory = checkedPath("directory", "/", given.directory || NO_DIRECTORY);
  const entries = Object.entries(given.files);
  if (entries.length > MAX_FILES) throw invalid(`too many files: more than ${MAX_FILES}`);
  const files = new Map<string, Buffer>();
  for (const [path, content] of entries) {
    const absolute = checkedPath("path", directory, path);
    if (files.has(absolute)) throw invalid(`the file ${path} is uploaded twice`);
    if (/[^A-Za-z0-9+/=]/.test(content)) throw invalid(`the content of ${path} is not base64`);
    files.set(absolute, Buffer.from(content, "base64"));
  }
  for (const [name, value] of Object.entries(given.variables)) {
    if (!/^[A-Za-z_][\w.-]*$/.test(name) || value.includes("\0"))
      throw invalid(`invalid variable ${JSON.stringify(name)}`);
    if (reservedVariables.test(name))
      throw invalid(`the variable ${name} would configure the docker CLI itself; rename it`);
  }
  return { file: given.file, directory, files, variables: given.variables };
}

/** The variables that the CLI would silently replace with nothing. It substitutes in values, and `$$` is a dollar sign. */
export function unsetVariables({ file, variables }: StackUpload): string[] {
  const used = new Set<string>();
  visit(parseDocument(file), {
    Scalar(key, { value }) {
      if (key === "key" || typeof value !== "string") return;
      for (const [, bare, braced] of value.matchAll(/\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})/g))
        used.add(bare ?? braced ?? "");
    },
  });
  return [...used].filter((name) => name !== "" && !Object.hasOwn(variables, name)).sort();
}
