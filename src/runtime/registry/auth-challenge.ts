/** Parses WWW-Authenticate headers (RFC 9110, section 11.6.1) and merges the scopes of registry tokens. Pure. */
export interface Challenge {
  readonly scheme: string;
  readonly parameters: Record<string, string>;
}

/** A parameter with its value, or a bare word. */
const item = /([^\s,="]+)(?:\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,]*)))?/g;

/** All challenges of a header. Node joins repeated headers with commas. */
export function parseChallenges(header: string): Challenge[] {
  const challenges: Challenge[] = [];
  for (const [, word = "", quoted, plain] of header.matchAll(item)) {
    const value = quoted?.replace(/\\(.)/g, "$1") ?? plain;
    const current = challenges.at(-1);
    if (value === undefined) challenges.push({ scheme: word.toLowerCase(), parameters: {} });
    else if (current) current.parameters[word.toLowerCase()] = value;
  }
  return challenges;
}

/** The challenge to respond to: Bearer, otherwise Basic. */
export function parseChallenge(header: string): Challenge | undefined {
  const challenges = parseChallenges(header);
  return (
    challenges.find(({ scheme, parameters }) => scheme === "bearer" && parameters.realm) ??
    challenges.find(({ scheme }) => scheme === "basic")
  );
}

/** Merges the scopes of each resource: "repository:a:pull" and "repository:a:push" give "repository:a:pull,push". */
export function mergeScopes(scopes: readonly string[]): string[] {
  const actions = new Map<string, Set<string>>();
  for (const scope of scopes.filter(Boolean)) {
    const [, resource = scope, list] = /^(.[^:]*:.+):([^:]+)$/.exec(scope) ?? [];
    actions.set(resource, new Set([...(actions.get(resource) ?? []), ...(list?.split(",") ?? [])]));
  }
  return [...actions].map(([resource, all]) => (all.size > 0 ? `${resource}:${[...all].join(",")}` : resource));
}
