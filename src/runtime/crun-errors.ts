/**
 * Translates crun's start errors to runc's messages. Scripts and the Docker CLI depend on those: `docker run` uses them
 * to distinguish a missing command (127) from one that is not executable (126). Pure.
 *
 * Some differences remain: crun reports `exec format error` as a line of JSON in the container's output, and fails on a
 * mount point behind a dangling link. Seccomp profiles that differ only in an `errnoRet` share the first one's filter.
 *
 * crun ends each message with the output of strerror(3), which starts with a capital letter.
 */

/**
 * Pairs of crun's message and a function that builds runc's. The first match wins. `command` is passed in because
 * crun's message does not always include it.
 */
const translations: readonly (readonly [RegExp, (found: readonly string[], command: string) => string])[] = [
  [/^executable file `(.*)` not found(?: in \$PATH)?: no such file or directory$/s, (_, command) => missing(command)],
  [/^cannot find `` in \$PATH: no such file or directory$/, () => missing("")],
  // A directory, or a file without execute permission. crun reports EPERM for the former; execve(2) reports EACCES for
  // both.
  [
    /^(?:open executable|the path `.*` (?:exists but it is not executable|is not a regular file)): (?:operation not permitted|permission denied)$/s,
    (_, command) => (command === "" ? missing("") : `exec: ${JSON.stringify(command)}: permission denied`),
  ],
  [/^(?:open executable|open `.*`): (not a directory)$/s, ([, why], command) => `${stat(command)}: ${why}`],
  [
    /^chdir (?:to )?`(.*)`: (.*)$/s,
    ([, dir, why]) => `chdir to cwd (${JSON.stringify(dir)}) set in config.json failed: ${why}`,
  ],
];

const stat = (command: string): string => `exec: ${JSON.stringify(command)}: stat ${command}`;
const missing = (command: string): string =>
  command.includes("/")
    ? `${stat(command)}: no such file or directory`
    : `exec: ${JSON.stringify(command)}: executable file not found in $PATH`;

/** containerd's prefix, the runtime's message, and the status code suffix. */
const framed = /^((?:.*: )?OCI runtime (?:create|exec|start) failed: )(.*?)((?:: unknown)?)$/s;

export function toRuncError(message: string, command: string): string {
  const [, before, detail, after] = framed.exec(message) ?? [];
  if (before === undefined || detail === undefined) return message;
  const plain = detail.replace(
    /: ([A-Z])([a-z' ]+)$/,
    (_, first: string, rest: string) => `: ${first.toLowerCase()}${rest}`,
  );
  for (const [pattern, rewrite] of translations) {
    const found = pattern.exec(plain);
    if (found) return `${before}unable to start container process: ${rewrite(found, command)}${after}`;
  }
  return `${before}${plain}${after}`;
}
