/** The event that says who made a release. The client stores it, because the engine's own events know no user. */
import type { RollbackPlan } from "./types.ts";

const MAX_CHANGE_LENGTH = 1_000;

export const deployChange = (changed: readonly string[]): string => changed.join(", ").slice(0, MAX_CHANGE_LENGTH);

export const rollbackChange = ({ target, services, started, cancelled }: RollbackPlan): string =>
  `to release ${target.number}: ${deployChange([...new Set([...services.map(({ name }) => name), ...started, ...cancelled])])}`;
