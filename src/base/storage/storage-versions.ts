/**
 * Versions of the JSON documents on disk (docs/protocols.md has the rule). Fields may be added without a new one, because who
 * does not know them keeps them. A change that an earlier version would misread raises the document's `format`: that version
 * then leaves it alone instead. Without the field it is the first.
 */
export const formats = {
  container: 1,
  volume: 1,
  network: 1,
  membership: 1,
  "build step": 1,
  "unsent log": 1,
} as const;

/** What is written in a document of this kind. Throws for one of a later format. */
export function parseDocument(kind: keyof typeof formats, text: string): unknown {
  const value: unknown = JSON.parse(text);
  const format = typeof value === "object" && value !== null && "format" in value ? value.format : 1;
  if (typeof format === "number" && format <= formats[kind]) return value;
  throw new Error(`it has format ${JSON.stringify(format)} of a later version, and this one knows ${formats[kind]}`);
}
