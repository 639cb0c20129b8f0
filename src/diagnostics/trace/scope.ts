/** The types that the stages of `skein trace` share. */
import type { TraceNode, TraceNodes } from "./agents.ts";
import type { SwarmDirectory } from "./directory.ts";

/** The context of one trace. */
export interface TraceScope {
  /** The swarm's state. It is available on managers only. */
  readonly swarm: SwarmDirectory | undefined;
  readonly nodes: TraceNodes;
  /** Returns the ID of a running container on this host that belongs to the named service or task. */
  readonly localTask: (name: string) => string | undefined;
  readonly signal: AbortSignal;
}

/** The namespace that a trace starts from. */
export interface TraceSource {
  readonly node: TraceNode;
  readonly name: string;
  /** The ID of the container that owns the namespace, or `HOST_PLACE` for the host's namespace. */
  readonly place: string;
  /** The ID of the service, if the source is a task. */
  readonly service?: string | undefined;
}
