/** Turns the arguments of `skein compose run` into the request that creates a one-off. This file is pure. */
import { resolve } from "node:path";
import { invalid, SkeinError } from "../../base/errors.ts";
import type { ComposeProject } from "../deploy/translate/project.ts";

export interface RunFlags {
  readonly rm?: boolean;
  readonly detach?: boolean;
  /** False with `-T`. */
  readonly TTY?: boolean;
  /** Set by `--tty` and `--no-tty`. */
  readonly tty?: boolean;
  readonly "interactive=false"?: boolean;
  readonly env?: readonly string[];
  readonly user?: string;
  readonly workdir?: string;
  readonly entrypoint?: string;
  readonly volume?: readonly string[];
  readonly label?: readonly string[];
  readonly capAdd?: readonly string[];
  readonly capDrop?: readonly string[];
  readonly name?: string;
  readonly deps?: boolean;
  readonly quiet?: boolean;
}

export interface RunClient {
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly hasTerminal: boolean;
  /** Whether the engine is on another machine, which lacks this one's files. */
  readonly isRemote: boolean;
}

/** Splits a command at white space, with a shell's quotes and backslashes. */
export function shellWords(text: string): string[] {
  const word = /(?:[^\s'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")+/gs;
  if (text.replace(word, "").trim() !== "") throw invalid(`invalid entrypoint ${text}: a quote is not closed`);
  const unescaped = (part: string) => part.replace(/\\(.)/gs, "$1");
  return (text.match(word) ?? []).map((found) =>
    found.replace(/'([^']*)'|"((?:[^"\\]|\\.)*)"|\\./gs, (all, single, double) => single ?? unescaped(double ?? all)),
  );
}

function mountOf(text: string, source: ComposeProject | undefined, { isRemote }: RunClient) {
  const [, from = "", Target = "", mode] = /^(?:([^:]+):)?(\/[^:]*)(?::(ro|rw))?$/.exec(text) ?? [];
  if (!Target) throw invalid(`invalid volume ${text}: expected [SOURCE:]/TARGET[:ro]`);
  const common = { Target, ReadOnly: mode === "ro" };
  if (!/^[./]/.test(from)) return { ...common, Type: "volume", Source: source?.volumes[from]?.name ?? from };
  if (isRemote) {
    const hint = "pass the files through standard input or output, as with tar";
    throw new SkeinError("invalid", `${from} is on this machine, so a node cannot mount it`, { hint });
  }
  return { ...common, Type: "bind", Source: resolve(from), BindOptions: { CreateMountpoint: true } };
}

function labelOf(text: string): [string, string] {
  const [, name, value = ""] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
  if (!name) throw invalid(`invalid label ${text}: expected NAME=VALUE`);
  return [name, value];
}

export function runRequest(
  source: ComposeProject | undefined,
  key: string,
  words: readonly string[],
  flags: RunFlags,
  client: RunClient,
) {
  const variables = (flags.env ?? []).flatMap((entry) => {
    if (/^(?:=|$)/.test(entry)) throw invalid(`invalid variable '${entry}': expected NAME or NAME=VALUE`);
    if (entry.includes("=")) return entry;
    return client.env[entry] === undefined ? [] : `${entry}=${client.env[entry]}`;
  });
  const hostname = source?.services[key]?.hostname ?? "";
  return {
    Name: flags.name ?? "",
    ...(flags.entrypoint !== undefined && { Entrypoint: shellWords(flags.entrypoint) }),
    Cmd: words,
    Env: variables,
    Labels: Object.fromEntries((flags.label ?? []).map(labelOf)),
    Mounts: (flags.volume ?? []).map((text) => mountOf(text, source, client)),
    User: flags.user ?? "",
    WorkingDir: flags.workdir ?? "",
    // A name that only a deploy has added would make `run db psql -h db` connect to the one-off itself.
    KeepHostname: hostname !== "",
    CapAdd: flags.capAdd ?? [],
    CapDrop: flags.capDrop ?? [],
    Tty: flags.TTY !== false && (flags.tty ?? client.hasTerminal),
    OpenStdin: !flags["interactive=false"],
    Attach: !flags.detach,
    AutoRemove: flags.rm === true,
  };
}
