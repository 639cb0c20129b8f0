/**
 * Durably records this node's volume transfers: the state of each open transfer, so that it can be completed or undone
 * after a crash, and the outcomes of the most recently ended ones.
 */
import * as z from "zod";
import { Mutex } from "../../../base/async.ts";
import { conflict, messageOf } from "../../../base/errors.ts";
import { DurableFiles } from "../../../base/storage/durable-files.ts";
import { isOutOfSpace, readFileIfAny } from "../../../base/storage/file.ts";
import { parseDocument } from "../../../base/storage/storage-versions.ts";
import { identitySet } from "../../../swarm/calls/volume-calls.ts";
import { ledgerPath } from "./directories.ts";

/**
 * The number of outcomes to keep. They are needed only for delayed requests, which arrive within minutes, and for
 * managers that were restored from a backup and ask about their latest moves.
 */
const REMEMBERED = 1_000;

const outcome = z.enum(["aborted", "committed"]);
export type TransferOutcome = z.infer<typeof outcome>;

const openTransfer = z.looseObject({
  id: z.string(),
  volumes: z.array(z.string()),
  /** This node's role. A restore involves a single node, which is the target. */
  role: z.enum(["source", "target"]),
  peerNodeId: z.string(),
  /** On the target: the labels that each volume gets. */
  labels: z.record(z.string(), z.record(z.string(), z.string())),
  /** On the target: the volumes that did not exist or were tombstones before. An abort returns them to that state. */
  reserved: z.array(
    z.object({ name: z.string(), tombstone: z.object({ transfer: z.string(), movedTo: z.string() }).optional() }),
  ),
  /** On the target: the ID of the old copy that this transfer restores, if any. */
  oldCopyId: z.string().optional(),
  /** This node began the transfer itself, to turn superseded volumes into old copies. No manager knows about it. */
  isLocal: z.boolean().optional(),
  /** Written before the first rename. From then on the transfer can only be completed. */
  commit: z.object({ movedTo: z.string(), movedAt: z.string(), identities: identitySet.optional() }).optional(),
});
export type OpenTransfer = z.infer<typeof openTransfer>;

const document = z.looseObject({
  open: z.array(openTransfer),
  ended: z.array(z.object({ id: z.string(), outcome })),
});
type Document = z.infer<typeof document>;

export class Ledger {
  readonly #path: string;
  readonly #files = new DurableFiles();
  readonly #writing = new Mutex();
  #known: Document | undefined;

  constructor(volumesDir: string) {
    this.#path = ledgerPath(volumesDir);
  }

  /** Throws while the file is unreadable, because a guess could unseal a volume that has moved. */
  get #document(): Document {
    try {
      if (this.#known) return this.#known;
      const text = readFileIfAny(this.#path);
      this.#known = text === undefined ? { open: [], ended: [] } : document.parse(parseDocument("transfers", text));
      return this.#known;
    } catch (error) {
      throw conflict(`${this.#path} cannot be read: ${messageOf(error)}`);
    }
  }

  all(): readonly OpenTransfer[] {
    return this.#document.open;
  }

  find(id: string): OpenTransfer | undefined {
    return this.all().find((transfer) => transfer.id === id);
  }

  outcomeOf(id: string): TransferOutcome | undefined {
    return this.#document.ended.find((transfer) => transfer.id === id)?.outcome;
  }

  put(transfer: OpenTransfer): Promise<void> {
    return this.#change(({ open }) => ({ open: [...open.filter(({ id }) => id !== transfer.id), transfer] }));
  }

  /**
   * Records a transfer's outcome. With `mayBeLost`, a full disk is no error, and the outcome stays in memory until the
   * next write. That suffices for an abort on the source: after a restart, the managers find the transfer open and
   * abort it again.
   */
  end(id: string, outcome: TransferOutcome, { mayBeLost }: { readonly mayBeLost: boolean }): Promise<void> {
    const change = ({ open, ended }: Document) => ({
      open: open.filter((transfer) => transfer.id !== id),
      ended: [...ended, { id, outcome }].slice(-REMEMBERED),
    });
    return this.#change(change, mayBeLost);
  }

  /** Readers see a change only once it is durable. */
  #change(change: (before: Document) => Partial<Document>, mayBeLost = false): Promise<void> {
    return this.#writing.run(async () => {
      const next = { ...this.#document, ...change(this.#document) };
      await this.#files.write(this.#path, JSON.stringify(next)).catch((error) => {
        if (!mayBeLost || !isOutOfSpace(error)) throw error;
      });
      this.#known = next;
    });
  }
}
