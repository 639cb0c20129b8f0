/** The commands and labels that the message of a wait names, as a user would type them. */

export type Remedy =
  | { readonly kind: "request"; readonly method: string; readonly url: string }
  | { readonly kind: "label"; readonly label: string; readonly value: string }
  | { readonly kind: "scale to 0"; readonly service: string }
  /** The step of `skein hosts remove --lost --empty` that ends the wait. The host stays, since it may come back. */
  | { readonly kind: "give up the data" };

const post = (path: string): Remedy => ({ kind: "request", method: "POST", url: `/skein/v1/services/${path}` });

/** `node` stands in where the message leaves the choice to the user. */
const patterns: [RegExp, (match: string[], node: string) => Remedy][] = [
  [/docker service rm (\w+)/g, ([, name]) => ({ kind: "request", method: "DELETE", url: `/services/${name}` })],
  [/docker service scale (\w+)=0/g, ([, service = ""]) => ({ kind: "scale to 0", service })],
  [/skein service pin --multiple-writers (\w+)/g, ([, name]) => post(`${name}/pin?multipleWriters=1`)],
  [
    /(skein\.placement\.writers|skein\.replica\.volumes)=(multiple|separate)/g,
    ([, label = "", value = ""]) => ({ kind: "label", label, value }),
  ],
  [
    /skein service (move|repin) (--force )?(\w+)\.(\d+) ([\w-]+)/g,
    ([, command, force, name, slot, to], node) =>
      post(`${name}/${command}?slot=${slot}&node=${to === "NODE" ? node : to}${force ? "&force=1" : ""}`),
  ],
  [/skein service release (\w+)\.(\d+)/g, ([, name, slot]) => post(`${name}/release?slot=${slot}`)],
  [/skein hosts remove \S+ --lost/g, () => ({ kind: "give up the data" })],
];

export function remediesIn(message: string): Remedy[] {
  const node = / on ([mw]\d[-\d]*) \(/.exec(message)?.[1] ?? "";
  return patterns.flatMap(([pattern, remedyOf]) =>
    [...message.matchAll(pattern)].map((match) => remedyOf(match, node)),
  );
}
