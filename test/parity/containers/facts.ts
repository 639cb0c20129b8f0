/** What was recorded of a container, without the values that differ between any two containers, and its comparison. */

export type Facts = ReadonlyMap<string, string>;
/** Texts that belong to one host, and what replaces them. */
export type Names = readonly (readonly [string, string])[];

export const parseProbe = (output: string, prefix = ""): Facts =>
  new Map(
    output.split("\n").flatMap((line) => {
      const [name = "", ...value] = line.split("\t");
      return value.length > 0 ? [[prefix + name.trim(), value.join(" ").replace(/\s+/g, " ").trim()] as const] : [];
    }),
  );

/** Gives each value of a JSON document a fact. Docker lists mounts in random order, so they are named by their target. */
export function flatten(path: string, value: unknown): [string, string][] {
  if (path === "inspect.Mounts" && Array.isArray(value) && value.length > 0) {
    return value.flatMap((mount) => flatten(`${path}.${mount.Destination}`, mount));
  }
  const isList = Array.isArray(value) && value.every((item) => typeof item !== "object");
  if (typeof value !== "object" || value === null || isList || Object.keys(value).length === 0) {
    // The CLI sends these in random order.
    return [[path, JSON.stringify(isList && /\.(Env|Binds)$/.test(path) ? value.toSorted() : value)]];
  }
  return Object.entries(value).flatMap(([name, item]) => flatten(`${path}.${name}`, item));
}

const generated: readonly (readonly [RegExp, string])[] = [
  [/\b[0-9a-f]{64}\b/g, "ID"],
  [/(?<=\/build\/work\/)\w+/g, "BUILD"],
  [/\b[0-9a-f]{12}\b/g, "SHORT-ID"],
  [/\b[0-9a-z]{25}\b/g, "SWARM-ID"],
  [/\b2\d{3}-\d\d-\d\dT[\d:.]+Z/g, "TIME"],
  [/\b(?!02:00:00|00:00:00|ff:ff)([0-9a-f]{2}:){5}[0-9a-f]{2}\b/g, "MAC"],
  [/\bfe80::[0-9a-f:]+/g, "LINK-LOCAL"],
  [/:\[\d+\]/g, ""],
  // Which free address a container gets depends on when earlier ones were released.
  [/\b(10\.0\.0|10\.29\.\d|172\.1[78]\.0)\.(?!0\b|1\b|255\b)\d+/g, "$1.N"],
  [/\b(lower|upper|work)dir=[^,]*/g, "$1dir"],
  [/,uuid=on/g, ""],
  [/(?<= )\S+\/tini-static$/g, "INIT"],
];

/** Counters and secrets. */
const volatile = /^sysctl .*(_count|_key|_secret|_cookie)$/;
const ofNetwork = /^(link|queue length|addresses|order of links|routes|IPv6 routes|rules|sysctl net)\b/;

export function normalize(facts: Facts, names: Names): Facts {
  const clean = (text: string) => {
    const named = names.reduce((result, [from, to]) => result.replaceAll(from, to), text);
    return generated.reduce((result, [from, to]) => result.replace(from, to), named);
  };
  // Interfaces are compared by their network. Their names are compared once, with their order.
  const addressOf = (link: string) => clean(facts.get(`addresses of ${link}`) ?? link).split("/")[0];
  const byNetwork = (text: string) => clean(text).replace(/\beth\d\b/g, (link) => `(${addressOf(link)})`);
  const cleanValue = (name: string, value: string) => {
    if (name === "order of links") return value.replace(/\beth\d\b/g, (link) => `${link} ${addressOf(link)}`);
    return name === "inspect.State.Pid" ? value.replace(/^[1-9]\d*$/, "PID") : byNetwork(value);
  };
  const hasHostNetwork = clean(facts.get("namespace net") ?? "") === "the host's";
  const kept = [...facts].filter(([name]) => !volatile.test(name) && !(hasHostNetwork && ofNetwork.test(name)));
  return new Map(kept.map(([name, value]) => [byNetwork(name), cleanValue(name, value)]));
}

/** Returns a line for each fact that differs: `NAME: OURS ≠ THEIRS`. */
export const differences = (ours: Facts, theirs: Facts): string[] =>
  [...new Set([...ours.keys(), ...theirs.keys()])]
    .filter((name) => ours.get(name) !== theirs.get(name))
    .map((name) => `${name}: ${ours.get(name) ?? "absent"} ≠ ${theirs.get(name) ?? "absent"}`);
