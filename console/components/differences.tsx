/** Shows what differs between two specs of a service or node, field by field. */
import { type FieldChange, put } from "../edits.ts";
import { changesBetween } from "../spec-facts.ts";
import { useTopic } from "../subscriptions.ts";

/** Returns a function that gives the name of a network, or its ID if the network is unknown. */
export function useNetworkName(): (id: string) => string {
  const { rows } = useTopic("networks");
  return (id) => rows.get(id)?.name ?? id;
}

interface DifferencesProps {
  /** Undefined for a new object. */
  readonly before: unknown;
  readonly after: unknown;
  /** The titles of the two columns. */
  readonly heads?: readonly [string, string];
}

export function Differences({ before, after, heads = ["Now", "After"] }: DifferencesProps) {
  const changes = changesBetween(before, after, useNetworkName());
  if (changes.length === 0) return <p class="soft">No setting changes its value.</p>;
  const none = <span class="soft">not set</span>;
  return (
    <table class="differences">
      <thead>
        <tr>
          <th>Setting</th>
          <th>{heads[0]}</th>
          <th>{heads[1]}</th>
        </tr>
      </thead>
      <tbody>
        {changes.map(({ section, label, from, to }) => (
          <tr key={`${section}/${label}/${from}/${to}`}>
            <th scope="row">
              {section !== "General" && section !== "Other" && <span class="soft">{section} </span>}
              {label}
            </th>
            <td>{from === undefined ? none : <del>{from || "empty"}</del>}</td>
            <td>{to === undefined ? none : <ins>{to || "empty"}</ins>}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

/** Shows edits, which contain only the changed parts of a spec. */
export function Edits({ edits }: { readonly edits: readonly FieldChange[] }) {
  if (edits.length === 0) return null;
  const side = (which: "from" | "to") => edits.reduce((spec: unknown, edit) => put(spec, edit.path, edit[which]), {});
  return <Differences before={side("from")} after={side("to")} />;
}
