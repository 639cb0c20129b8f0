/** The service graph: who connected to whom according to the flow log, with refused flows marked. */
import { useEffect, useMemo, useState } from "preact/hooks";
import { type Flow, type FlowReport, partyName } from "../../src/base/policy/flows.ts";
import { useApi } from "../api.ts";
import { useStaleNotice } from "../loading.tsx";
import { useNodeStates } from "../node-states.ts";
import { BOX_WIDTH, type FlowTone, type GraphBox, type GraphEdge, layOutFlows } from "../flow-layout.ts";
import { count } from "../format.ts";

const REFRESH_MS = 5_000;
/** While nothing is recorded. */
const IDLE_REFRESH_MS = 30_000;
const MAX_NAME = 22;

/** Refusals are marked by a symbol and a dashed line as well as by colour. */
const marks: Readonly<Record<FlowTone, string>> = { passed: "", audited: "! ", refused: "✕ " };
const verbs: Readonly<Record<FlowTone, string>> = { passed: "passed", audited: "would be refused", refused: "refused" };

export const flowsAt = (service: string) => `/flows?${new URLSearchParams({ service })}`;

/** Each request asks every node, so it is repeated less often while nothing is recorded. */
export function useFlows(service: string) {
  const [everyMs, setEveryMs] = useState(REFRESH_MS);
  const result = useApi<FlowReport>(`/api/flows?${new URLSearchParams({ service })}`, useNodeStates(), everyMs);
  useEffect(() => setEveryMs(result.value?.periods.length === 0 ? IDLE_REFRESH_MS : REFRESH_MS), [result.value]);
  return result;
}

/** The graph of one network or service, for their pages. Shows nothing if it has no flows. */
export function FlowGraph({ network = "", service = "" }: { readonly network?: string; readonly service?: string }) {
  const { value, error, at } = useFlows(service);
  useStaleNotice(0, at === 0 ? error : "");
  const flows = useMemo(
    () => (value?.flows ?? []).filter((one) => !network || one.network === network),
    [value, network],
  );
  if (flows.length === 0) return null;
  return (
    <section>
      <h2>
        <a href={service ? flowsAt(service) : `/flows?${new URLSearchParams({ network })}`}>Flows</a>
      </h2>
      <FlowPicture flows={flows} selected={service} />
    </section>
  );
}

export function FlowPicture({ flows, selected }: { readonly flows: readonly Flow[]; readonly selected: string }) {
  const { width, height, boxes, edges, omitted } = useMemo(() => layOutFlows(flows), [flows]);
  return (
    <figure class="flow-graph">
      <div class="scroll">
        <svg viewBox={`0 0 ${width} ${height}`} width={width} height={height} aria-label="Service graph">
          <defs>
            {Object.keys(marks).map((tone) => (
              <marker
                key={tone}
                id={`arrow-${tone}`}
                class={tone}
                refX="6"
                refY="3"
                markerWidth="6"
                markerHeight="6"
                orient="auto"
              >
                <path d="M0 0L6 3L0 6Z" />
              </marker>
            ))}
          </defs>
          {edges.map((edge) => (
            <Edge key={edge.path} edge={edge} />
          ))}
          {boxes.map((box) => (
            <Box key={partyName(box.party)} box={box} isSelected={partyName(box.party) === selected} />
          ))}
        </svg>
      </div>
      <figcaption class="soft">
        Arrows point to the callee and name its ports. <span class="bad">✕ refused</span> ·{" "}
        <span class="warn">! would be refused without audit mode</span> · ↻ between replicas
        {omitted > 0 && `. ${count(omitted, "quieter link is", "quieter links are")} not drawn: select a service.`}
      </figcaption>
    </figure>
  );
}

function Edge({ edge: { from, to, tone, ports, count: total, path, label } }: { readonly edge: GraphEdge }) {
  const all = ports.join(", ");
  return (
    <g class={`edge ${tone}`}>
      <title>{`${partyName(from)} to ${partyName(to)}, ${all}: ${count(total, "connection")} ${verbs[tone]}`}</title>
      <path d={path} marker-end={`url(#arrow-${tone})`} />
      <text x={label.x} y={label.y} text-anchor={label.anchor}>
        {marks[tone]}
        {ports.length === 1 || all.length <= 10 ? all : count(ports.length, "port")}
      </text>
    </g>
  );
}

function Box({
  box: { party, x, y, height, loops },
  isSelected,
}: {
  readonly box: GraphBox;
  readonly isSelected: boolean;
}) {
  const name = partyName(party);
  const loop = (["refused", "audited", "passed"] as const).find((tone) => loops.includes(tone));
  const most = loop ? MAX_NAME - 3 : MAX_NAME;
  return (
    <a
      href={flowsAt(party.name && name)}
      aria-label={`Flows of ${name}`}
      class={`box ${party.kind}${isSelected ? " selected" : ""}`}
    >
      <title>{name}</title>
      <rect x={x} y={y} width={BOX_WIDTH} height={height} rx="6" />
      <text x={x + BOX_WIDTH / 2} y={y + height / 2 + 4} text-anchor="middle">
        {name.length > most ? `${name.slice(0, 7)}…${name.slice(8 - most)}` : name}
        {loop && <tspan class={loop}>{` ${marks[loop].trim()}↻`}</tspan>}
      </text>
    </a>
  );
}
