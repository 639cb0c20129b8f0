/** A node that `docker node rm` has removed, as the managers report it to the others. */
export interface NodeRemoval {
  readonly nodeId: string;
  /**
   * The IP address from which it last connected. It identifies a node whose gossip has no node ID, and is empty while a
   * member has that address.
   */
  readonly addr: string;
  /** When the managers may forget the removal, in milliseconds since the epoch. */
  readonly expiresAt: number;
}
