/** How the simulated hosts differ. */

/** A node's ID is its host's name, with a suffix once the host has left and joined again. */
export const hostNameOf = (nodeId: string): string => nodeId.slice(0, 2);

export const isArm = (host: string): boolean => host === "m2";

/** The generic resource `gpu`: named ones on one host, and a number on another. */
export const gpus: Record<string, readonly (string | bigint)[]> = { w1: ["left", "right"], m1: [2n] };

/** The node label `zone` with which a host joins. */
export const firstZoneOf = (host: string): string => (host === "m1" ? "west" : "east");
