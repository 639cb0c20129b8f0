/** Memberlist's options and its delegate interface. */

import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Transport } from "../types.ts";
import type { MemberlistConfig } from "./config.ts";
import type { Counters } from "./counters.ts";
import type { Keyring } from "./crypto.ts";
import type { KnownMember, MemberChange } from "./state.ts";

/** The layer on top of memberlist. */
export interface Delegate {
  /** A user message came in, by packet or by stream. */
  message(payload: Buffer): void;
  /** Returns user messages to piggyback. Each costs `overhead` bytes in addition to its length. */
  broadcasts(overhead: number, room: number): Uint8Array[];
  localState(join: boolean): Uint8Array;
  mergeState(state: Buffer): void;
  /** Never called for the local node. */
  changed(change: MemberChange, member: KnownMember): void;
  /** Peers declared the local node dead and dropped its state. The refutation is being broadcast. */
  declaredDead(): void;
  /**
   * This member acked after a period without any ack. Messages sent in either direction during that period may be lost.
   */
  heardAgain(member: KnownMember): void;
}

export interface MemberlistOptions {
  readonly name: string;
  readonly meta?: Uint8Array;
  readonly advertiseAddress: string;
  readonly advertisePort: number;
  readonly config: MemberlistConfig;
  readonly transport: Transport;
  readonly clock: Clock;
  readonly random: () => number;
  readonly keyring: Keyring;
  readonly counters: Counters;
  readonly log: Logger;
}
