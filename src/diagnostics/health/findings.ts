/**
 * Builds problems and findings by combining an observation with its entry in `kinds.ts`. A problem is what a host
 * reports about itself. A finding also has an ID and a subject, such as a node or a service. Pure.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeNameOf } from "../../swarm/status/names.ts";
import { doctorKinds, trackedKinds } from "./kinds.ts";
import type { Finding, HostProblem } from "./types.ts";
import { shellWord, withPrintableLines } from "../../base/quoting.ts";
import { inCauseOrder } from "./cause-order.ts";
import { withNodeCauses } from "./causes.ts";

const kinds = { ...trackedKinds, ...doctorKinds };
export type ProblemCode = keyof typeof kinds;

/** The names of the `{placeholders}` in a remedy, so that the compiler can require a value for each. */
type WordsOf<Text> = Text extends `${string}{${infer Word}}${infer Rest}` ? Word | WordsOf<Rest> : never;

type Observed<Code extends ProblemCode> = Record<
  Exclude<WordsOf<(typeof kinds)[Code]["remedy"]>, "name">,
  string | number
> & {
  readonly what: string;
  /** Lowers the severity by one step. */
  readonly isMild?: boolean;
  /** Other values for the placeholders inside a command. */
  readonly inCommands?: Readonly<Record<string, string | undefined>>;
};

/** Builds a problem of this host and fills in its remedy. Values inside a backquoted command are shell-quoted. */
export function problem<Code extends ProblemCode>(code: Code, observed: Observed<Code>): HostProblem {
  const { check, level, remedy } = kinds[code];
  const words: Readonly<Record<string, unknown>> = observed;
  return {
    code,
    check,
    level: !observed.isMild ? level : level === "bad" ? "warn" : "info",
    text: observed.what,
    remedy: remedy.replace(/\{(\w+)\}/g, (_, word: string, at: number) => {
      const isInCommand = remedy.slice(0, at).split("`").length % 2 === 0;
      return isInCommand ? shellWord(observed.inCommands?.[word] ?? String(words[word])) : String(words[word]);
    }),
  };
}

/** What a finding is about. */
export type FindingSubject = Pick<Finding, "kind" | "about" | "name">;

export const theSwarm: FindingSubject = { kind: "swarm", about: "", name: "swarm" };
export const subjectOf = (node: Node): FindingSubject => ({ kind: "node", about: node.id, name: nodeNameOf(node) });
export const aboutHost = (name: string): FindingSubject => ({ kind: "host", about: "", name });
export const aboutService = (id: string, name: string): FindingSubject => ({ kind: "service", about: id, name });

function findingOf(
  subject: FindingSubject,
  { code, check, level, text, remedy }: HostProblem,
  key = "",
  why = "",
): Finding {
  const id = [check, subject.about || subject.name, key].filter(Boolean).join("/");
  return { id, code, check, ...subject, level: level === "bad" ? "bad" : "warn", what: text, why, remedy };
}

/** `key` distinguishes several findings of one check about one subject. */
export const finding = <Code extends ProblemCode>(
  code: Code,
  subject: FindingSubject,
  observed: Observed<Code> & { readonly why?: string; readonly key?: string },
): Finding => findingOf(subject, problem(code, { ...observed, name: subject.name }), observed.key, observed.why);

/**
 * Derives a stable key from a problem's text. Counts are masked, because they change while the problem persists.
 * Addresses are kept, because they distinguish problems.
 */
const keyOf = ({ code, text }: HostProblem): string =>
  code === "disk-full" ? "" : text.replace(/(?<![\w.:])\d+(?![\w.:])/g, "N");

/** Converts a host's problems to findings, omitting the level `info`. */
export const hostFindings = (host: FindingSubject, problems: readonly HostProblem[]): Finding[] =>
  problems.flatMap((problem) => (problem.level === "info" ? [] : findingOf(host, problem, keyOf(problem))));

/** Keeps the first finding with each ID, and sorts causes before their effects. */
export function distinctFindings(findings: readonly Finding[]): Finding[] {
  const byId = new Map<string, Finding>();
  for (const finding of findings) if (!byId.has(finding.id)) byId.set(finding.id, finding);
  return inCauseOrder(withNodeCauses([...byId.values()]));
}

/** A finding as one line, for `docker info` and `skein show`. */
export function warningOf(found: Finding): string {
  const { check, kind, name, what, why, remedy } = withPrintableLines(found);
  const subject = kind === "service" || (kind === "node" && check !== "data-path") ? `${kind} ${name}: ` : "";
  // Monitoring tools match the disk pressure lines, so their form is fixed and the remedy gets a separate line.
  if (what.startsWith("has disk pressure")) return `${kind} ${name} ${what}\n${remedy}`;
  if (what.startsWith("disk pressure")) return `${what}\n${remedy}`;
  return `${subject}${what.replace(/\.$/, "")}${why && ` (${why})`}. ${remedy}`;
}
