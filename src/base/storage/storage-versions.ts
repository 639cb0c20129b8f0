/**
 * Format versions of the JSON documents on disk; docs/internals/protocols.md has the rule. Adding a field needs no new version,
 * because readers accept unknown fields. A change that an earlier version would misread raises the document's
 * `format`, and that version then leaves the document untouched. A missing `format` means 1.
 */
export const formats = {
  container: 1,
  /**
   * Only sealed volumes and those of plugins are written in format 2, because an earlier version would mount them as
   * plain local directories.
   */
  volume: 2,
  network: 1,
  membership: 1,
  "build step": 1,
  "build sources": 1,
  "unsent log": 1,
  "retained log": 1,
  transfers: 1,
  "prune exemptions": 1,
  "pinned directories": 1,
  "deleted volumes": 1,
  logins: 1,
} as const;

/** Parses a stored document. Throws if its format is newer than this version supports. */
export function parseDocument(kind: keyof typeof formats, text: string): unknown {
  const value: unknown = JSON.parse(text);
  const format = typeof value === "object" && value !== null && "format" in value ? value.format : 1;
  if (typeof format === "number" && format <= formats[kind]) return value;
  throw new Error(`it has format ${JSON.stringify(format)} of a later version, and this one knows ${formats[kind]}`);
}
