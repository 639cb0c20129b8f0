/** Transfers data keys between managers. Keys travel only over mutual TLS between managers, never through the store. */
import { type DataKey as Message, DataKeys as Service } from "#proto/skein/swarm/managers_pb.js";
import { messageOf, unavailable } from "../../../../base/errors.ts";
import { type Channel, GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { Handlers } from "../../../../base/grpc/grpc-server.ts";
import type { Logger } from "../../../../base/log.ts";
import { type Clock, sleep } from "../../../../base/time/clock.ts";
import { KEY_BYTES, keyId } from "../../../ca/encryption-at-rest.ts";
import type { DataKey } from "../../../ca/files.ts";
import type { DataKeys } from "../../../store/data-keys.ts";
import type { KeyringResponse } from "../../../store/keyring.ts";

const CALL_MS = 2_000;
const RETRY_INTERVAL_MS = 500;
const MAX_KEYS = 64;

/** Validates keys received from a manager. Throws INVALID_ARGUMENT if they are malformed. */
export function receivedKeys(keys: readonly Message[]): DataKey[] {
  if (keys.length > MAX_KEYS || keys.some(({ key }) => key.length !== KEY_BYTES)) {
    throw new GrpcError(status.INVALID_ARGUMENT, "invalid data keys");
  }
  return keys.map(({ generation, key }) => ({ generation, key }));
}

/** `open` returns whether this manager's store is open, and so whether it knows which managers were removed. */
export function keyHandlers(keys: DataKeys, open: () => boolean): Handlers<typeof Service> {
  const check = () => {
    if (!open()) throw new GrpcError(status.UNAVAILABLE, "this manager's store is not open yet");
  };
  return {
    keep: (request) => {
      check();
      keys.add(receivedKeys(request.keys));
      keys.save();
      return {};
    },
    tell: () => {
      check();
      return { keys: keys.list };
    },
  };
}

export type Connect = (addr: string) => Channel;

/** Sends a new key to a manager. */
export async function pushKey(connect: Connect, addr: string, key: DataKey, log: Logger): Promise<KeyringResponse> {
  const channel = connect(addr);
  try {
    await channel.client(Service).keep({ keys: [key] }, { timeoutMs: CALL_MS });
    return "kept";
  } catch (error) {
    log.warn("failed to send the new data key to a manager; it will have to request it later", {
      manager: addr,
      error,
    });
    return "away";
  } finally {
    channel.close();
  }
}

export interface KeyRequestOptions {
  /** The other managers, "host:port". */
  readonly others: () => readonly string[];
  /** Whether no other manager can be expected, in which case only one round of requests is made. */
  readonly alone: () => boolean;
  readonly connect: Connect;
  readonly clock: Clock;
  readonly log: Logger;
}

/** Queries the other managers in turn until one returns the key with this id. */
export async function requestKey(options: KeyRequestOptions, id: string, signal: AbortSignal): Promise<DataKey[]> {
  const { alone, clock, connect, log, others } = options;
  for (;;) {
    const why: string[] = [];
    for (const addr of others()) {
      signal.throwIfAborted();
      const channel = connect(addr);
      try {
        const received = receivedKeys((await channel.client(Service).tell({}, { timeoutMs: CALL_MS, signal })).keys);
        if (received.some(({ key }) => keyId(key) === id)) return received;
        why.push(`${addr}: does not have it`);
      } catch (error) {
        why.push(`${addr}: ${messageOf(error)}`);
      } finally {
        channel.close();
      }
    }
    if (alone()) throw unavailable("the swarm store is encrypted under a data key that this manager does not have");
    log.warn("the swarm store's data key is missing; requesting it from the other managers", { why: why.join("; ") });
    await sleep(clock, RETRY_INTERVAL_MS, signal);
  }
}
