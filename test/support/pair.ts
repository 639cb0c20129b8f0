import type { Duplex } from "node:stream";

/** Closes both connections when either closes for any reason. `open` contains both until then. */
export function endTogether(near: Duplex, far: Duplex, open: Set<Duplex>): void {
  for (const [end, other] of [
    [near, far],
    [far, near],
  ] as const) {
    open.add(end);
    end.on("error", () => {});
    end.on("close", () => {
      open.delete(end);
      other.destroy();
    });
  }
}
