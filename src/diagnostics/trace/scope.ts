import type { TraceNode, TraceNodes } from "./agents.ts";
import type { SwarmDirectory } from "./directory.ts";

/** What the parts of one trace share. */
export interface TraceScope {
  /** On managers only. */
  readonly swarm: SwarmDirectory | undefined;
  readonly nodes: TraceNodes;
  /** The ID of a running container on this host that is a task of this service, or this task. */
  readonly localTask: (name: string) => string | undefined;
  readonly signal: AbortSignal;
}

/** The namespace that a trace starts from. */
export interface TraceSource {
  readonly node: TraceNode;
  readonly name: string;
  readonly place: string;
  /** The service, if it is a task. */
  readonly service?: string | undefined;
}
