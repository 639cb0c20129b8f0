/**
 * The call with which a manager searches the nodes for existing volumes, before it pins a slot (one replica of a
 * service) to a node for the first time.
 */
import * as z from "zod";
import { nodeCall } from "./node-call.ts";

const foundVolume = z.object({
  name: z.string(),
  /** The data ID that this swarm or an earlier one has given the volume. It is empty if the volume has none. */
  dataId: z.string(),
  generation: z.number(),
  /** The volume has options or another driver, so it may be shared storage. */
  hasOptions: z.boolean().optional(),
  /** The volume is empty, and the node has no record of files in it. */
  neverHadFiles: z.boolean().optional(),
  /**
   * A summary of the volume's files, absent if the volume is empty or cannot be used. `isPartial` means that the node
   * ran out of time before it had examined every file.
   */
  files: z.object({ bytes: z.number().min(0), ageMs: z.number().min(0), isPartial: z.boolean() }).optional(),
});
export type FoundVolume = z.infer<typeof foundVolume>;

/** Only a node with the feature `start-check` serves this call. It has no timeout, so the caller must set one. */
export const findVolumesCall = nodeCall(
  { method: "POST", path: "/skein/v1/transfers/find-volumes", fieldsIn: "body" },
  { request: z.object({ names: z.array(z.string()) }), response: z.array(foundVolume), timeoutMs: () => 0 },
);
