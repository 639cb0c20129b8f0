/** The interface of the flow log and of policy suggestions. The flows' own types are in `base/policy/flows.ts`. */
import type { FlowReport } from "../../base/policy/flows.ts";

export interface FlowQuery {
  /** Only flows from or to this party (see `isPartyNamed`), or a service's ID. "" for all. */
  readonly service: string;
  /** Only what policy refused, or would have refused without audit mode. */
  readonly refused: boolean;
  /** Only flows that were last seen within this many milliseconds. 0 for all. */
  readonly withinMs: number;
  /** Only this node's records, even on a manager. */
  readonly local: boolean;
  /** Adds the open TCP connections of the recorded containers, with a count of 0. They may be older than the log. */
  readonly open: boolean;
}

export interface FlowLog {
  report(query: Partial<FlowQuery>, signal?: AbortSignal): Promise<FlowReport>;
  /** Suggests policy labels that allow a stack's recorded flows. Works on managers only. */
  suggest(stack: string, withinMs: number, signal?: AbortSignal): Promise<PolicySuggestion>;
}

/** The response of `GET /skein/v1/policy/suggest`. */
export interface PolicySuggestion {
  readonly stack: string;
  readonly services: readonly SuggestedService[];
  /** Why flows may be missing. */
  readonly warnings: readonly string[];
}

export interface SuggestedService {
  /** The service's name in the stack file, without the stack's prefix. */
  readonly name: string;
  /** When the service was recorded, in milliseconds since the epoch. Absent if it was not. */
  readonly period?: { readonly first: number; readonly last: number };
  /** Its current `from` and `to` labels, extended by what was observed. */
  readonly labels: Readonly<Record<string, string>>;
  /** Lists the observed flows that the labels do not allow, and the directions that were not recorded. */
  readonly notes: readonly string[];
  /** Assumptions behind the labels that the recording could not confirm. */
  readonly caveats: readonly string[];
}
