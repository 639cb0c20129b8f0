/**
 * What crun says of a start that failed, in runc's words. Docker's command line, scripts and people know those: by them
 * `docker run` tells a missing command (127) from one that cannot be executed (126). Pure.
 *
 * crun ends each sentence with the C library's name of the error, which starts with a capital letter.
 */

/** The first that matches counts. `command` is what was to be run, which crun does not always repeat. */
const sentences: readonly (readonly [RegExp, (found: readonly string[], command: string) => string])[] = [
  [/^executable file `(.*)` not found(?: in \$PATH)?: no such file or directory$/s, (_, command) => missing(command)],
  [/^cannot find `` in \$PATH: no such file or directory$/, () => missing("")],
  // A directory, or a file without the permission: crun names the first one EPERM, execve(2) calls both EACCES.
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

/** containerd's own words around the runtime's, and the code's name that it appends. */
const framed = /^((?:.*: )?OCI runtime (?:create|exec|start) failed: )(.*?)((?:: unknown)?)$/s;

export function toRuncError(message: string, command: string): string {
  const [, before, said, after] = framed.exec(message) ?? [];
  if (before === undefined || said === undefined) return message;
  const plain = said.replace(
    /: ([A-Z])([a-z' ]+)$/,
    (_, first: string, rest: string) => `: ${first.toLowerCase()}${rest}`,
  );
  for (const [pattern, words] of sentences) {
    const found = pattern.exec(plain);
    if (found) return `${before}unable to start container process: ${words(found, command)}${after}`;
  }
  return `${before}${plain}${after}`;
}
