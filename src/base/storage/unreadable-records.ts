/**
 * Stored documents that this version cannot read, because they are damaged or a later version wrote them. They and the
 * objects they describe are left untouched, their names and IDs stay reserved, and they are reported until a version
 * can read them.
 */
import { errnoOf, messageOf } from "../errors.ts";
import { parseJsonIfValid } from "../collections/object.ts";

export interface UnreadableRecord {
  /** "container", "network", … */
  readonly kind: string;
  readonly id: string;
  /** Empty if the name cannot be extracted. */
  readonly name: string;
  readonly path: string;
  readonly reason: string;
  readonly text: string;
}

/** `text` is undefined if the file itself cannot be read. */
export function unreadableRecord(
  kind: string,
  id: string,
  path: string,
  text: string | undefined,
  error: unknown,
): UnreadableRecord {
  return { kind, id, name: nameIn(text ?? ""), path, reason: reasonOf(error), text: text ?? "" };
}

/** Reduces a parser's error to one line. */
function reasonOf(error: unknown): string {
  if (errnoOf(error) !== undefined) return messageOf(error);
  const issues = (error as { issues?: readonly { path?: readonly PropertyKey[]; message?: string }[] }).issues;
  const [first] = issues ?? [];
  return first ? `${first.path?.map(String).join(".")}: ${first.message}` : (messageOf(error).split("\n")[0] ?? "");
}

/** Extracts the document's own name, which is the first "name" field in every stored format. */
function nameIn(text: string): string {
  const [, quoted] = /"name":\s*("(?:[^"\\]|\\.)*")/.exec(text) ?? [];
  try {
    return quoted === undefined ? "" : String(JSON.parse(quoted));
  } catch {
    return "";
  }
}

/** Whether the document may refer to this name or ID: it contains the string anywhere, or is not valid JSON. */
export const mentions = ({ text }: UnreadableRecord, word: string): boolean =>
  text.includes(JSON.stringify(word)) || parseJsonIfValid(text) === undefined;

/** A one-line description for users. */
export const describeUnreadable = ({ kind, id, name, path, reason }: UnreadableRecord): string =>
  `${kind} ${name || id} is left as it is: this version cannot read ${path} (${reason})`;
