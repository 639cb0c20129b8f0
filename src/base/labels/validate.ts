/**
 * Refuses labels that are invalid, misspelt or set on the wrong object, where they would silently leave a database
 * unprotected. Other labels, even those that start with `skein.`, are the user's own.
 */
import { domainLabelProblem } from "../net/https-labels.ts";
import { publishLabelProblem } from "../net/publish-labels.ts";
import { whyUnmatchable } from "../policy/identity.ts";
import { parsePolicy, wordsOf } from "../policy/labels.ts";
import { nearest } from "../spelling.ts";
import { parseStoredCron } from "../time/cron.ts";
import { findLabel, type KnownLabel, knownLabels, type LabelScope, labelGroup } from "./table.ts";
import { type Labels, parseLabelValue, syntaxOf } from "./values.ts";

const plainName = ({ name }: KnownLabel): string => name.replace("[PORT.]", "");
const isNear = (word: string, known: string) => word === known || nearest(word, [known]) !== undefined;
const lettersOf = (text: string) => [...text].sort().join("");

/**
 * Whether `label` looks like a misspelling of `name`. The test is stricter for short names, where two edits give
 * unrelated words, such as `skein.test` for `skein.mesh`.
 */
function resembles(label: string, name: string): boolean {
  if (label === name || nearest(label, [name], 1)) return true;
  if (name.length > 12) return isNear(label, name) || label.startsWith(name.slice(0, -1));
  return isNear(label, name) && lettersOf(label) === lettersOf(name);
}

/**
 * Returns the known label that `label` is, or is probably a misspelling of. Among several candidates, it prefers one
 * that is valid in `scope`.
 */
export function intendedLabel(label: string, scope?: LabelScope): KnownLabel | undefined {
  const exact = findLabel(label);
  // Every service of a stack has Docker's labels.
  if (exact || label.startsWith("com.docker.")) return exact;
  // The name is compared without its port, and without a prefix like the "com" of com.skein.policy.from.
  const words =
    label
      .toLowerCase()
      .replace(/\d[\d-]*(?:\/[a-z]+)?/, ".")
      .match(/[a-z]+/g) ?? [];
  const dotted = words.slice(words[1] === "skein" ? 1 : 0).join(".");
  const group = labelGroup(dotted);
  const last = words.at(-1) ?? "";
  const rules: ((known: KnownLabel) => boolean)[] = [
    (known) => dotted === plainName(known),
    (known) => resembles(dotted, plainName(known)),
    ({ name, restrictsAccess }) =>
      restrictsAccess === true &&
      (isNear(group, labelGroup(name)) || group.startsWith(name.slice(0, 9))) &&
      isNear(last, name.replace(/.*[.\]]/, "")),
    ({ name, restrictsAccess }) => labelGroup(name) === (restrictsAccess ? group : labelGroup(label)),
  ];
  const candidates = rules.map((rule) => knownLabels.filter(rule)).find((found) => found.length > 0) ?? [];
  return candidates.find(({ scopes }) => scope && scopes.includes(scope)) ?? candidates[0];
}

function valueProblem(known: KnownLabel, label: string, text: string, previous = ""): string | undefined {
  if (known.name.startsWith("skein.publish.")) return publishLabelProblem(label, text);
  if (known.value === "domains") return domainLabelProblem(label, text);
  if (known.value === "callers" || known.value === "destinations") {
    const { from, to } = parsePolicy({ [label]: text }, "");
    const kept = new Set(wordsOf(previous));
    const word = from.length > 0 && wordsOf(text).find((caller) => !kept.has(caller) && whyUnmatchable(caller));
    const unmatchable = word ? `invalid value of label ${label}: '${word}': ${whyUnmatchable(word)}` : undefined;
    return [...from, ...to][0]?.problem ?? unmatchable;
  }
  if (parseLabelValue(known, text) !== undefined) return undefined;
  const ambiguity = known.value === "schedule" ? parseStoredCron(text)?.ambiguity : undefined;
  return `invalid value of label ${label}: '${text}': ${ambiguity ?? `must be ${syntaxOf(known.value)}`}`;
}

const howToSet: Record<LabelScope, string> = {
  service: "set it with --label, or under deploy.labels in a stack file",
  network: "set it when you create the network",
  node: "set it with docker node update --label-add",
};

/**
 * The message for a misspelt label. Its first word differs for `skein.publish`, and must stay so, because scripts may
 * match it.
 */
const unknown = (label: string, { name }: KnownLabel) =>
  `${labelGroup(label) === "skein.publish" ? "invalid" : "unknown"} label ${label}: did you mean ${name}?`;
const misplaced = (label: string, { scopes: [scope = "service"] }: KnownLabel) =>
  `${label} is a ${scope} label: ${howToSet[scope]}`;

/**
 * Returns the error message for the first bad label, if any. Labels that are unchanged from `previous` are not checked,
 * so that an object with a bad label can still be updated.
 */
export function labelProblem(scope: LabelScope, labels: Labels = {}, previous: Labels = {}): string | undefined {
  for (const [label, text] of Object.entries(labels)) {
    const known = previous[label] === text ? undefined : intendedLabel(label, scope);
    if (!known) continue;
    const isExact = findLabel(label) !== undefined;
    if (known.scopes.includes(scope)) {
      const problem = isExact ? valueProblem(known, label, text, previous[label]) : unknown(label, known);
      if (problem) return problem;
    } else if (!Object.hasOwn(previous, label)) {
      // On a node, a name such as skein.devices is useful for placement constraints.
      if (known.restrictsAccess || (isExact && scope !== "node")) return misplaced(label, known);
      const sibling = knownLabels.find(
        ({ name, scopes }) => labelGroup(name) === labelGroup(label) && scopes.includes(scope),
      );
      if (sibling) return unknown(label, sibling);
    }
  }
  return undefined;
}

/**
 * Returns an error message if a Skein label is set on a service's containers instead of the service. Setting it on both
 * is allowed, because stack files often do that.
 */
export function containerLabelProblem(labels: Labels, previous: Labels, ofService: Labels): string | undefined {
  for (const label of Object.keys(labels)) {
    const known =
      Object.hasOwn(previous, label) || Object.hasOwn(ofService, label) ? undefined : intendedLabel(label, "service");
    if (known && !Object.hasOwn(ofService, known.name)) return misplaced(label, known);
  }
  return undefined;
}

/** Returns the first label that belongs to `group`, even if misspelt. It is used for objects outside the swarm. */
export const labelOfGroup = (labels: Labels, group: "skein.policy" | "skein.publish"): string | undefined =>
  Object.keys(labels).find((label) => intendedLabel(label)?.name.startsWith(group));
