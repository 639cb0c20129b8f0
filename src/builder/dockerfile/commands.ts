/** Parsed Dockerfile instructions, before variable expansion. */
import type { HereDocument, Instruction } from "./lines.ts";

export interface NamedValue {
  readonly name: string;
  readonly value: string;
}

/** The command of CMD, ENTRYPOINT or RUN, in exec form or shell form. */
export interface CommandLine {
  readonly shell: boolean;
  readonly args: readonly string[];
}

export interface Run extends CommandLine {
  readonly kind: "run";
  readonly documents: readonly HereDocument[];
  /** Raw --mount options. Variables in them are expanded later. */
  readonly mounts: readonly string[];
  readonly network: "default" | "none" | "host";
  readonly security: "sandbox" | "insecure";
}

/** COPY and ADD. */
export interface Copy {
  readonly kind: "copy" | "add";
  readonly sources: readonly string[];
  readonly documents: readonly HereDocument[];
  readonly dest: string;
  /** The value of `--from`; "" for the build context. */
  readonly from: string;
  readonly chown: string;
  readonly chmod: string;
  readonly link: boolean;
  readonly parents: boolean;
  readonly exclude: readonly string[];
  readonly checksum: string;
  readonly keepGitDir: boolean | undefined;
  /** Whether to unpack archives; undefined for the instruction's default. */
  readonly unpack: boolean | undefined;
}

export interface Healthcheck {
  readonly Test: string[];
  /** All durations are in nanoseconds. */
  readonly Interval?: number;
  readonly Timeout?: number;
  readonly StartPeriod?: number;
  readonly StartInterval?: number;
  readonly Retries?: number;
}

export type DockerfileCommand =
  | Run
  | Copy
  | { readonly kind: "env" | "label"; readonly pairs: readonly NamedValue[] }
  | { readonly kind: "arg"; readonly args: readonly { readonly name: string; readonly value?: string }[] }
  | (CommandLine & { readonly kind: "cmd" | "entrypoint" })
  | { readonly kind: "expose" | "volume"; readonly items: readonly string[] }
  | { readonly kind: "workdir" | "user" | "stopsignal" | "maintainer" | "onbuild"; readonly value: string }
  | { readonly kind: "shell"; readonly args: readonly string[] }
  | { readonly kind: "healthcheck"; readonly check: Healthcheck };

export interface Written {
  readonly source: Instruction;
}

export interface Stage extends Written {
  /** The FROM argument, unexpanded. */
  readonly base: string;
  /** "" for an unnamed stage. */
  readonly name: string;
  readonly platform: string;
  readonly commands: readonly (DockerfileCommand & Written)[];
}

export interface ParsedDockerfile {
  /** The escape character. */
  readonly token: string;
  readonly syntax: string | undefined;
  /** The value of the "# check=" directive. */
  readonly check: string | undefined;
  /** ARG before the first FROM. */
  readonly args: readonly (Extract<DockerfileCommand, { kind: "arg" }> & Written)[];
  readonly stages: readonly Stage[];
  readonly warnings: readonly { readonly text: string; readonly line: number }[];
}
