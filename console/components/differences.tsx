/** Shows what differs between two specs of a service or node, field by field. */
import type { UsedContent } from "../../src/base/stacks/uses.ts";
import { useApi } from "../api.ts";
import { at, type FieldChange, put } from "../edits.ts";
import { changesBetween, type ObjectNames } from "../spec-facts.ts";
import { useTopic } from "../subscriptions.ts";

/** Looks up the names of the objects to which these specs refer. */
export function useObjectNames(...specs: readonly unknown[]): ObjectNames {
  const { rows } = useTopic("networks");
  const useList = (kind: "Secrets" | "Configs") => {
    const references = specs.flatMap((spec) => at(spec, "TaskTemplate", "ContainerSpec", kind) ?? []);
    const path = references.length > 0 ? `/api/${kind.toLowerCase()}` : "";
    return useApi<readonly UsedContent[]>(path, JSON.stringify(references)).value ?? [];
  };
  const objects = [...useList("Secrets"), ...useList("Configs")];
  return (id) => (rows.get(id) ?? objects.find((object) => object.id === id))?.name;
}

/** Fetches a service's current and previous spec, each with the image that it is pinned to. */
export function useSpecs(id: string) {
  const service = useTopic("services").rows.get(id);
  const { value, error } = useApi<{ readonly Spec?: unknown; readonly PreviousSpec?: unknown }>(
    `/api/services/${id}`,
    service?.version,
  );
  const withPin = (spec: unknown, which: "current" | "previous") => {
    const images = service?.pinnedImages?.[which] ?? [];
    const copies = images.map((image) => `${image.id.slice(7, 19)} (${image.platform}) from ${image.node}`);
    if (spec === undefined || copies.length === 0) return spec;
    return put(spec, ["TaskTemplate", "ContainerSpec", "PinnedImage"], `no registry: nodes fetch ${copies.join(", ")}`);
  };
  return {
    stored: value?.Spec,
    current: withPin(value?.Spec, "current"),
    previous: withPin(value?.PreviousSpec, "previous"),
    error,
  };
}

interface DifferencesProps {
  /** Undefined for a new object. */
  readonly before: unknown;
  readonly after: unknown;
  /** The titles of the two columns. */
  readonly heads?: readonly [string, string];
}

export function Differences({ before, after, heads = ["Now", "After"] }: DifferencesProps) {
  const changes = changesBetween(before, after, useObjectNames(before, after));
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
