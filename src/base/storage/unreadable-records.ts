/**
 * Stored documents that this version cannot read: written by a later one, or damaged. They stay as they are, word for word,
 * and so does what they tell of; their names and ids stay taken, and they are told of until a version opens them that can.
 */
import { errnoOf, messageOf } from "../errors.ts";

export interface UnreadableRecord {
  /** "container", "network", … */
  readonly kind: string;
  readonly id: string;
  /** "" where not even that can be made out. */
  readonly name: string;
  readonly path: string;
  readonly reason: string;
  readonly text: string;
}

/** `text` undefined: the file itself cannot be read. */
export function unreadableRecord(
  kind: string,
  id: string,
  path: string,
  text: string | undefined,
  error: unknown,
): UnreadableRecord {
  return { kind, id, name: nameIn(text ?? ""), path, reason: reasonOf(error), text: text ?? "" };
}

/** A parser's long complaint in one line. */
function reasonOf(error: unknown): string {
  if (errnoOf(error) !== undefined) return messageOf(error);
  const issues = (error as { issues?: readonly { path?: readonly PropertyKey[]; message?: string }[] }).issues;
  const [first] = issues ?? [];
  return first ? `${first.path?.map(String).join(".")}: ${first.message}` : (messageOf(error).split("\n")[0] ?? "");
}

/** The document's own name: it comes before any other one in all that is stored. */
function nameIn(text: string): string {
  const [, quoted] = /"name":\s*("(?:[^"\\]|\\.)*")/.exec(text) ?? [];
  try {
    return quoted === undefined ? "" : String(JSON.parse(quoted));
  } catch {
    return "";
  }
}

/** Whether the document may be about this name or id: it stands in it, wherever that is, or may have stood in a damaged one. */
export const mentions = ({ text }: UnreadableRecord, word: string): boolean =>
  text.includes(JSON.stringify(word)) || !isWhole(text);

function isWhole(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** One line for people. */
export const describeUnreadable = ({ kind, id, name, path, reason }: UnreadableRecord): string =>
  `${kind} ${name || id} is left as it is: this version cannot read ${path} (${reason})`;
