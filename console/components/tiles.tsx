/**
 * Shows a tile per node. Healthy nodes are green, and darker with more tasks. The table has the
 * same data.
 */
import type { NodeRow } from "../../src/diagnostics/rows/types.ts";
import type { Grid } from "../task-layout.ts";
import { navigate, nodeAt } from "../router.ts";
import { count } from "../format.ts";
import { CanvasGrid } from "./canvas-grid.tsx";

/** The small size is used when large tiles would fill a small window. */
const sizes = { large: { width: 16, height: 16, gap: 3 }, small: { width: 8, height: 8, gap: 2 } };
const MAX_HEIGHT = 320;

function gridFor(width: number, nodes: number): Grid {
  const fit = (size: typeof sizes.large) => ({
    ...size,
    columns: Math.max(1, Math.floor((width + size.gap) / size.width)),
  });
  const large = fit(sizes.large);
  return Math.ceil(nodes / large.columns) * large.height > MAX_HEIGHT ? fit(sizes.small) : large;
}

export const isHealthy = ({ availability, blockedPaths, reachable, state }: NodeRow) =>
  state === "ready" && availability === "active" && reachable !== false && !blockedPaths?.length;

/** Returns a short label for a node's state. */
export const stateOf = ({ availability, blockedPaths, reachable, state }: NodeRow) =>
  state !== "ready"
    ? state
    : reachable === false
      ? "manager unreachable"
      : blockedPaths?.length
        ? "overlay traffic blocked"
        : availability === "active"
          ? "ready"
          : availability;

/** Returns a node's roles for a filter. */
export const rolesOf = ({ role }: NodeRow) => (role === "leader" ? "leader manager" : role);

/** Returns the colour of a node's tile. */
export const toneOf = (node: NodeRow) => (isHealthy(node) ? "well" : node.state === "ready" ? "warn" : "bad");

export function Tiles({ nodes }: { readonly nodes: readonly NodeRow[] }) {
  const most = Math.max(1, ...nodes.map(({ tasks }) => tasks.wanted));
  const shadeOf = (node: NodeRow) =>
    isHealthy(node) ? Math.round(100 * (0.25 + (0.6 * node.tasks.wanted) / most)) : 100;
  const nodeOf = (at: number) => nodes[at] as NodeRow;
  return (
    <CanvasGrid
      label="Nodes"
      count={nodes.length}
      gridFor={(width) => gridFor(width, nodes.length)}
      about={(at) => [toneOf(nodeOf(at)), shadeOf(nodeOf(at))]}
      paint={(pen, at, { gap, width }, colours) => {
        pen.globalAlpha = shadeOf(nodeOf(at)) / 100;
        pen.fillStyle = colours[toneOf(nodeOf(at))];
        pen.beginPath();
        pen.roundRect(0, 0, width - gap, width - gap, gap);
        pen.fill();
      }}
      say={(at) => {
        const node = nodeOf(at);
        return `${node.name}: ${stateOf(node)}, ${count(node.tasks.running, "task")}`;
      }}
      open={(at) => navigate(nodeAt(nodeOf(at).id))}
    />
  );
}
