/** Keyboard shortcuts. `?` lists them, and `:` opens a fuzzy search for services and nodes. */
import { useEffect, useState } from "preact/hooks";
import { byName } from "../format.ts";
import { useNodeNames } from "../node-states.ts";
import { useTopic } from "../subscriptions.ts";
import { navigate, networkAt, nodeAt, serviceAt } from "../router.ts";
import { Dialog } from "./common.tsx";

interface Shown {
  readonly open: boolean;
  readonly show: (what: "" | "help" | "jump") => void;
}

const keys: readonly (readonly [string, string])[] = [
  ["/", "filter the list"],
  [": or Ctrl K", "jump to a service, node or network"],
  ["j, k", "down and up in a list"],
  ["Enter", "open"],
  ["g, then n s w o k l e", "overview (Now), Services, netWorks, nOdes, stacKs, Logs, Events"],
  ["Esc", "leave the filter, close"],
  ["?", "show this help"],
];

const isTyping = (target: EventTarget | null) =>
  target instanceof HTMLElement && target.matches("input, textarea, select, [contenteditable]");

/** Moves the focus to the next or previous row of a list. */
function step(by: 1 | -1): void {
  const links = [...document.querySelectorAll<HTMLElement>("main [data-row]")];
  const at = links.indexOf(document.activeElement as HTMLElement);
  const next = at < 0 ? (by > 0 ? links[0] : links.at(-1)) : links[at + by];
  next?.focus();
  next?.scrollIntoView({ block: "nearest" });
}

const places: Readonly<Record<string, string>> = {
  n: "/",
  s: "/services",
  w: "/networks",
  o: "/nodes",
  k: "/stacks",
  l: "/logs",
  e: "/events",
};

export function Help({ open, show }: Shown) {
  useEffect(() => {
    let before = "";
    const press = (event: KeyboardEvent) => {
      const { key } = event;
      if ((event.ctrlKey || event.metaKey) && key === "k") {
        event.preventDefault();
        show("jump");
        return;
      }
      if (event.ctrlKey || event.metaKey || event.altKey) return;
      const filter = document.querySelector<HTMLInputElement>("main .filter");
      if (isTyping(event.target)) {
        if (key === "Escape") (event.target as HTMLElement).blur();
        if (key === "Enter" && event.target === filter) step(1);
        return;
      }
      const last = before;
      before = key;
      const place = last === "g" ? places[key] : undefined;
      if (place) navigate(place);
      else if (key === "/" && filter) filter.focus();
      else if (key === ":") show("jump");
      else if (key === "?") show("help");
      else if (key === "j") step(1);
      else if (key === "k") step(-1);
      else return;
      event.preventDefault();
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
  if (!open) return null;
  return (
    <Dialog label="Shortcuts" close={() => show("")}>
      <h2>Shortcuts</h2>
      <dl class="facts">
        {keys.map(([key, what]) => (
          <>
            <dt>
              <kbd>{key}</kbd>
            </dt>
            <dd>{what}</dd>
          </>
        ))}
      </dl>
    </Dialog>
  );
}

/** Fuzzy match: reports whether `letters` is a subsequence of `name`. */
function fuzzyMatches(name: string, letters: string): boolean {
  let at = 0;
  for (const letter of letters.toLowerCase()) {
    at = name.toLowerCase().indexOf(letter, at) + 1;
    if (at === 0) return false;
  }
  return true;
}

const MAX_RESULTS = 12;

export function Jump({ open, show }: Shown) {
  return open ? <Finder close={() => show("")} /> : null;
}

function Finder({ close }: { readonly close: () => void }) {
  const [text, set] = useState("");
  const services = [...useTopic("services").rows.values()].map(({ name }) => ({
    name,
    kind: "service",
    at: serviceAt(name),
  }));
  const { label } = useNodeNames();
  const nodes = [...useTopic("nodes").rows.values()]
    .sort((a, b) => Number(b.state === "ready") - Number(a.state === "ready"))
    .map((node) => ({
      name: node.name,
      kind: label(node) === node.name ? "node" : `node, ${node.state}`,
      at: nodeAt(node.id),
    }));
  const networks = [...useTopic("networks").rows.values()].map(({ name }) => ({
    name,
    kind: "network",
    at: networkAt(name),
  }));
  const found = [...services, ...nodes, ...networks]
    .filter(({ name }) => fuzzyMatches(name, text))
    .sort((a, b) => a.name.length - b.name.length || byName(a, b))
    .slice(0, MAX_RESULTS);
  const open = (at: string | undefined) => {
    if (at === undefined) return;
    close();
    navigate(at);
  };
  return (
    <Dialog label="Jump" className="jump" hasEdits={false} close={close}>
      <input
        aria-label="Name of a service, node or network"
        placeholder="Search services, nodes and networks"
        value={text}
        onInput={(event) => set(event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key === "Enter") open(found[0]?.at);
        }}
      />
      <ul>
        {found.map(({ name, kind, at }, index) => (
          <li key={at}>
            <a href={at} class={index === 0 ? "first" : ""} onClick={close}>
              {name} <span class="soft">{kind}</span>
            </a>
          </li>
        ))}
      </ul>
    </Dialog>
  );
}
