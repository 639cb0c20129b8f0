/** Finds negative cycles in weighted directed graphs. */

export interface WeightedEdge<V> {
  readonly from: V;
  readonly to: V;
  readonly cost: number;
}

/** The edges of a cycle whose costs add up to less than zero, if there is one (Bellman-Ford). */
export function negativeCycle<V, E extends WeightedEdge<V>>(edges: readonly E[]): E[] | undefined {
  const distance = new Map<V, number>();
  const reachedBy = new Map<V, E>();
  for (;;) {
    let changed: V | undefined;
    for (const edge of edges) {
      const through = (distance.get(edge.from) ?? 0) + edge.cost;
      if (through >= (distance.get(edge.to) ?? 0)) continue;
      distance.set(edge.to, through);
      reachedBy.set(edge.to, edge);
      changed = edge.to;
    }
    if (changed === undefined) return undefined;
    // Any cycle among the predecessors is negative, and one appears eventually if the distances keep falling.
    const path = new Set<E>();
    for (let edge = reachedBy.get(changed); edge; edge = reachedBy.get(edge.from)) {
      if (path.has(edge)) return [...path].slice([...path].indexOf(edge));
      path.add(edge);
    }
  }
}
