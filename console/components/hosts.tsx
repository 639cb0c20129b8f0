/**
 * Shows task placement, with a tile per node and a dot per task. Green means healthy, amber and red mark problems, and the
 * selected service is highlighted. Problems are also listed as text below the grid.
 */
import type { PlacementRow } from "../../src/diagnostics/watch/types.ts";
import type { NodeRow } from "../../src/diagnostics/rows/types.ts";
import { describeTasks, type Layout, layoutFor, MAX_DOTS } from "../task-layout.ts";
import { matches, parseFilter } from "../filter.ts";
import { useTopic } from "../subscriptions.ts";
import { choose, navigate, nodeAt, serviceAt, useLocation } from "../router.ts";
import { byName, count, number } from "../format.ts";
import { EmptyState } from "./containers.tsx";
import { type Colours, CanvasGrid } from "./canvas-grid.tsx";
import { Filter } from "./common.tsx";
import { rolesOf, stateOf, toneOf } from "./tiles.tsx";

type OfNode = Extract<PlacementRow, { running: unknown }>;
type OfService = Extract<PlacementRow, { service: unknown }>;

interface Place {
  readonly name: string;
  /** Undefined for the tile of unscheduled tasks. */
  readonly node: NodeRow | undefined;
  readonly tasks: OfNode;
}

/** The maximum number of problems listed below the grid. */
const MAX_PROBLEMS = 12;
/** The maximum number of services named on one line. */
const MAX_NAMED_SERVICES = 5;

export function HostsLayer() {
  const { rows, ready } = useTopic("nodes");
  const placement = [...useTopic("placement").rows.values()];
  const { query } = useLocation();
  const terms = parseFilter(query.get("q") ?? "", ["node", "state", "role", "service"]);
  const services = placement.filter((row): row is OfService => "service" in row);
  const ofService = new Map(services.map((row) => [row.service, row]));
  const nameOf = (service: number) => ofService.get(service)?.name ?? "";
  const chosen = query.get("service") ?? "";
  const lit = services.find(({ name }) => name === chosen)?.service;

  const all = placement
    .flatMap((tasks): Place[] => {
      if (!("running" in tasks)) return [];
      const node = rows.get(tasks.id);
      // What a down node last reported is not known to be running.
      if (node?.state === "down")
        return [
          { name: node.name, node, tasks: { ...tasks, running: [], waiting: [...tasks.running, ...tasks.waiting] } },
        ];
      if (node) return [{ name: node.name, node, tasks }];
      return tasks.id === "unplaced" && tasks.waiting.length > 0 ? [{ name: "unscheduled", node, tasks }] : [];
    })
    .sort((a, b) => Number(!a.node) - Number(!b.node) || byName(a, b));
  const places = all.filter(({ name, node, tasks: { running, waiting } }) => {
    if (terms.length === 0) return true;
    const service = [...new Set([...running, ...waiting])].map(nameOf).join(" ");
    return matches({ node: name, state: node ? stateOf(node) : "", role: node ? rolesOf(node) : "", service }, terms);
  });
  const say = ({ name, node, tasks: { running, waiting } }: Place) =>
    [
      `${name}: ${node ? `${stateOf(node)}, ` : ""}${count(running.length, "task")}`,
      ...(running.length > 0 ? [describeTasks(running, nameOf)] : []),
      ...(waiting.length > 0
        ? [`${node?.state === "down" ? "unknown" : "not running"}: ${describeTasks(waiting, nameOf)}`]
        : []),
    ].join("; ");
  const placeOf = (at: number) => places[at] as Place;
  const most = Math.max(0, ...places.map(({ tasks: { running, waiting } }) => running.length + waiting.length));
  return (
    <>
      <div class="head">
        <h1>Networks</h1>
        <Layers on="nodes" />
        <span class="push">
          <Filter value={query.get("q") ?? ""} example="service:web -state:ready" />
        </span>
      </div>
      {ready && rows.size === 0 && <EmptyState otherwise="No nodes." />}
      {all.length > 0 && places.length === 0 && <p class="none">No node matches the filter.</p>}
      {places.length > 0 && (
        <>
          <ServiceSelector services={services} chosen={chosen} places={places} lit={lit} />
          <CanvasGrid
            label="Tasks on their nodes"
            count={places.length}
            gridFor={(width) => layoutFor(width, places.length, most)}
            about={(at) => {
              const { name, node, tasks } = placeOf(at);
              const fails = tasks.waiting.map((service) => ofService.get(service)?.fails).join("");
              return [name, node ? toneOf(node) : "warn", tasks, lit, fails];
            }}
            paint={(pen, at, layout, colours) => {
              const { name, node, tasks } = placeOf(at);
              const isFailing = (service: number) => ofService.get(service)?.fails === true;
              paintTile(pen, layout, colours, { name, tone: node ? toneOf(node) : "warn", tasks, lit, isFailing });
            }}
            say={(at) => say(placeOf(at))}
            open={(at) => {
              const { node } = placeOf(at);
              navigate(node ? nodeAt(node.id) : "/");
            }}
          />
        </>
      )}
      <Problems places={places} ofService={ofService} />
    </>
  );
}

/** Switches between the network view and the node view. */
export function Layers({ on }: { readonly on: "networks" | "nodes" }) {
  const service = useLocation().query.get("service") ?? "";
  return (
    <span class="layers">
      {(["networks", "nodes"] as const).map((one) => {
        const query = new URLSearchParams({ ...(one === "nodes" && { on: one }), ...(service && { service }) });
        return (
          <a
            key={one}
            href={`/networks${query.size > 0 ? `?${query}` : ""}`}
            {...(one === on && { "aria-current": "true" as const })}
          >
            On {one}
          </a>
        );
      })}
    </span>
  );
}

interface Tile {
  readonly name: string;
  readonly tone: "well" | "warn" | "bad";
  readonly tasks: OfNode;
  readonly lit: number | undefined;
  readonly isFailing: (service: number) => boolean;
}

function paintTile(
  pen: CanvasRenderingContext2D,
  { dot, gap, head, height, pad, perRow, width }: Layout,
  colours: Colours,
  { name, tone, tasks, lit, isFailing }: Tile,
): void {
  const [right, bottom] = [width - gap, height - gap];
  pen.beginPath();
  pen.roundRect(0.5, 0.5, right - 1, bottom - 1, Math.min(6, dot));
  pen.fillStyle = colours.raised;
  pen.fill();
  pen.strokeStyle = tone === "well" ? colours.line : colours[tone];
  // Small tiles get an outline only if unhealthy, because outlines would dominate the picture.
  if (head > 0 || tone !== "well") pen.stroke();
  if (head > 0) {
    pen.fillStyle = colours.ink;
    pen.fillText(shortened(pen, name, right - 2 * pad), pad, pad);
  }
  // Tasks that are not running take priority within the limit on dots.
  const unhealthy = tasks.waiting.slice(0, MAX_DOTS).map((service) => ({ service, runs: false }));
  const healthy = tasks.running.slice(0, MAX_DOTS - unhealthy.length).map((service) => ({ service, runs: true }));
  const dots = [...healthy, ...unhealthy].sort((a, b) => a.service - b.service);
  const spacing = dot > 6 ? 3 : 1;
  for (const [at, { service, runs }] of dots.entries()) {
    const isLit = service === lit;
    pen.fillStyle = runs ? (isLit ? colours.link : colours.well) : isFailing(service) ? colours.bad : colours.warn;
    pen.globalAlpha = runs && lit !== undefined && !isLit ? 0.35 : 1;
    const [x, y] = [pad + (at % perRow) * dot, pad + head + Math.floor(at / perRow) * dot];
    // Enlarge tiny dots that are highlighted or not running, so that they remain visible.
    const size = dot < 5 && (isLit || !runs) ? dot : dot - spacing;
    if (size < 5) pen.fillRect(x, y, size, size);
    else {
      pen.beginPath();
      // Use a different shape as well, for colour-blind users.
      pen.roundRect(x, y, size, size, runs ? size / 2 : 1);
      pen.fill();
    }
  }
}

function shortened(pen: CanvasRenderingContext2D, text: string, width: number): string {
  if (pen.measureText(text).width <= width) return text;
  let end = text.length - 1;
  while (end > 1 && pen.measureText(`${text.slice(0, end)}…`).width > width) end--;
  return `${text.slice(0, end)}…`;
}

interface Choice {
  readonly services: readonly OfService[];
  readonly chosen: string;
  readonly places: readonly Place[];
  readonly lit: number | undefined;
}

function ServiceSelector({ services, chosen, places, lit }: Choice) {
  const counts = places.map(({ tasks: { running } }) => running.filter((service) => service === lit).length);
  const on = counts.filter((n) => n > 0).length;
  const nodes = places.filter(({ node }) => node).length;
  return (
    <p class="lit">
      <label>
        Highlight a service{" "}
        <select value={chosen} onChange={({ currentTarget }) => choose({ service: currentTarget.value })}>
          <option value="">none</option>
          {[...services].sort(byName).map(({ id, name }) => (
            <option key={id} value={name}>
              {name}
            </option>
          ))}
        </select>
      </label>
      {lit !== undefined && (
        <span role="status">
          <a href={serviceAt(chosen)}>{chosen}</a> runs{" "}
          {on === 0
            ? "on none of these nodes"
            : `${count(
                counts.reduce((sum, n) => sum + n, 0),
                "task",
              )} on ${number(on)} of ${count(nodes, "node")}`}
        </span>
      )}
    </p>
  );
}

interface ProblemsProps {
  readonly places: readonly Place[];
  readonly ofService: ReadonlyMap<number, OfService>;
}

/** Lists every problem in the grid as text, with the engine's reason. */
function Problems({ places, ofService }: ProblemsProps) {
  const unhealthy = places.filter(({ node, tasks }) => !node || toneOf(node) !== "well" || tasks.waiting.length > 0);
  if (places.length === 0) return null;
  if (unhealthy.length === 0) return <p class="soft">All nodes are healthy and all tasks are running.</p>;
  return (
    <ul class="marks">
      {unhealthy.slice(0, MAX_PROBLEMS).map(({ name, node, tasks: { id, waiting } }) => {
        const isBad = node && toneOf(node) === "bad";
        const degraded = [...new Set(waiting)].flatMap((service) => ofService.get(service) ?? []);
        return (
          <li key={id} class={isBad || degraded.some(({ fails }) => fails) ? "is-bad" : ""}>
            <span>
              <b>{name}</b>
              {node && toneOf(node) !== "well" && ` is ${stateOf(node)}`}
              {waiting.length > 0 &&
                (node?.state === "down"
                  ? `; the state of ${count(waiting.length, "task")} is unknown`
                  : ` ${count(waiting.length, "task is not running", "tasks are not running")}`)}
            </span>
            {degraded.length > 0 && (
              <span class="why">
                {degraded.slice(0, MAX_NAMED_SERVICES).map(({ name: service, why }, at) => (
                  <span key={service}>
                    {at > 0 && "; "}
                    <a class="text" href={serviceAt(service)}>
                      {service}
                    </a>
                    {why && `: ${why}`}
                  </span>
                ))}
                {degraded.length > MAX_NAMED_SERVICES && ` and ${count(degraded.length - MAX_NAMED_SERVICES, "other")}`}
              </span>
            )}
            {node && (
              <a class="next" href={nodeAt(node.id)}>
                View node<span class="unseen"> {name}</span>
              </a>
            )}
          </li>
        );
      })}
      {unhealthy.length > MAX_PROBLEMS && <li>{count(unhealthy.length - MAX_PROBLEMS, "more node")}</li>}
    </ul>
  );
}
