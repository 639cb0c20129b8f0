/** The Flows page: the flow log as a service graph and as a table. */
import { useMemo } from "preact/hooks";
import { type Flow, flowId, type FlowParty, isRefusal, partyName, portName } from "../../src/base/policy/flows.ts";
import { Ago, Command, Failure, Table } from "../components/common.tsx";
import { FlowPicture, useFlows } from "../components/flow-graph.tsx";
import { toneOf } from "../flow-layout.ts";
import { number } from "../format.ts";
import { choose, serviceAt, useLocation } from "../router.ts";

const classes = { passed: "", audited: "warn", refused: "bad" } as const;

const inOrder = (a: Flow, b: Flow): number =>
  Number(isRefusal(b)) - Number(isRefusal(a)) || flowId(a).localeCompare(flowId(b), "en", { numeric: true });

export function FlowsPage() {
  const { query } = useLocation();
  const [service, network, onlyRefused] = [
    query.get("service") ?? "",
    query.get("network") ?? "",
    query.has("refused"),
  ];
  const { value: report, error } = useFlows(service);
  const flows = useMemo(
    () =>
      (report?.flows ?? [])
        .filter((flow) => (!network || flow.network === network) && (!onlyRefused || isRefusal(flow)))
        .sort(inOrder),
    [report, network, onlyRefused],
  );
  return (
    <>
      <div class="head">
        <h1>Flows</h1>
        <span class="soft">
          last seven days{service && `, ${service}`}
          {network && `, on ${network}`}
        </span>
        {(service || network) && <a href="/flows">Show all</a>}
        <label class="push">
          <input
            type="checkbox"
            checked={onlyRefused}
            onChange={(event) => choose({ refused: event.currentTarget.checked ? "1" : "" })}
          />{" "}
          Only refused
        </label>
      </div>
      <Failure text={error} />
      {report?.warnings.map((warning) => (
        <p key={warning} class="warn">
          {warning}
        </p>
      ))}
      {report && flows.length === 0 && <p class="none">{onlyRefused ? "No refused flows." : "No flows."}</p>}
      {report?.periods.length === 0 && report.flows.length === 0 && (
        <>
          <p>To record a service's connections, give it a label. Its tasks keep running.</p>
          <Command text="docker service update --label-add skein.flows=true SERVICE" />
        </>
      )}
      {flows.length > 0 && (
        <>
          <FlowPicture flows={flows} selected={service} />
          <Table
            heads={["Caller", "Callee", "Port", "Verdict", "Count", "Last seen", "Network", "Label"]}
            rows={flows}
            row={(flow) => <FlowLine key={flowId(flow)} flow={flow} />}
          />
        </>
      )}
    </>
  );
}

const Party = ({ party }: { readonly party: FlowParty }) =>
  party.kind === "service" ? <a href={serviceAt(party.name)}>{party.name}</a> : partyName(party);

function FlowLine({ flow }: { readonly flow: Flow }) {
  return (
    <tr>
      <td class="name">
        <span class="narrow soft">from </span>
        <Party party={flow.caller} />
      </td>
      <td class="name">
        <span class="narrow soft">to </span>
        <Party party={flow.callee} />
      </td>
      <td class="tight">{portName(flow)}</td>
      <td class={`tight ${classes[toneOf(flow)]}`}>{flow.verdict}</td>
      <td class="tight">
        {number(flow.count)}
        <span class="narrow"> {flow.count === 1 ? "time" : "times"}</span>
      </td>
      <td class="tight">
        <Ago at={flow.last} />
      </td>
      <td class="tight">
        {flow.network && <span class="narrow soft">on </span>}
        {flow.network || <span class="soft">outside</span>}
      </td>
      <td class="mono">{flow.label}</td>
    </tr>
  );
}
