/** Extracts descriptions from Dockerfile comments of the form "# NAME description". Pure. */

const directive = /^\s*#\s*(?:syntax|escape|check)\s*=/i;

/** Returns the comments above a line (1-based) in order, skipping blank lines and parser directives. */
export function commentsAbove(lines: readonly string[], line: number): string[] {
  const comments: string[] = [];
  for (let at = line - 2; at >= 0; at--) {
    if (lines[at]?.trim() === "") continue;
    const text = /^\s*#(.*)/s.exec(lines[at] ?? "")?.[1]?.trim();
    if (text === undefined || directive.test(`#${text}`)) break;
    comments.push(text);
  }
  return comments.reverse();
}

/**
 * Returns the options of the first "# check=" comment above a line (1-based), up to their first space. As in BuildKit,
 * an empty comment ends the search, and the directives at the top of the file belong to no instruction.
 */
export function checkCommentAbove(lines: readonly string[], line: number): string {
  // Each of the three directives may appear once.
  const directives = [...lines.slice(0, 3), ""].findIndex((text) => !directive.test(text));
  let options = "";
  for (let at = line - 2; at >= directives; at--) {
    const text = lines[at]?.trim() ?? "";
    if (text === "#" || (text !== "" && !text.startsWith("#"))) break;
    options = /^#\s*check\s*=\s*(\S+)/i.exec(text)?.[1] ?? options;
  }
  return options;
}

/** Returns "" if no comment starts with the name. */
export function descriptionOf(name: string, comments: readonly string[]): string {
  const found = name === "" ? undefined : comments.find((comment) => comment.startsWith(`${name} `));
  return found?.slice(name.length + 1) ?? "";
}
