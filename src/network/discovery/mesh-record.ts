/**
 * A table of our own on the ingress network: one entry per Skein node, by which clients enter the routing mesh. Real
 * Docker nodes carry it along and ignore it; a node without an entry is one of theirs, and gets Docker's
 * treatment (the entry node hides the client's address).
 */
import * as z from "zod";
import { isMac, parseIp } from "../../base/net/address.ts";

export const MESH_TABLE = "skein_mesh";

/** `ingress_sbox` of a node on the ingress network. */
export interface EntryNode {
  readonly address: string;
  readonly mac: string;
  /** The node's tasks can answer clients of other nodes through those nodes. */
  readonly returns: boolean;
  /**
   * MAC of the host's own leg in the network, another way to the same node. A node that tells of its own understands the
   * others': its tasks answer by whichever of the two their client came.
   */
  readonly leg?: string | undefined;
}

const schema = z.object({
  address: z.string().refine((text) => parseIp(text)?.family === 4),
  mac: z.string().refine(isMac),
  returns: z.boolean(),
  leg: z.string().refine(isMac).optional(),
});

export const encodeEntryNode = (node: EntryNode): Uint8Array => Buffer.from(JSON.stringify(node));

export function decodeEntryNode(bytes: Uint8Array): EntryNode | undefined {
  try {
    return schema.parse(JSON.parse(Buffer.from(bytes).toString("utf8")));
  } catch {
    return undefined;
  }
}
