/** Reads the tasks of a Docker node from its `worker/tasks.db`, a bbolt file with one bucket `v1/tasks/ID` per task. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid } from "../../../base/errors.ts";

const MAGIC = 0xed0cdaed;
/** The size of a page's header, of one of its elements, and of a bucket's header. */
const HEADER = 16;
const BRANCH_PAGE = 1;
const MAX_DEPTH = 32;

class BoltFile {
  readonly #bytes: Buffer;
  readonly #pageSize: number;

  constructor(bytes: Buffer) {
    if (bytes.length < 2 * HEADER || bytes.readUInt32LE(HEADER) !== MAGIC) throw invalid("it is not a bbolt file");
    this.#bytes = bytes;
    this.#pageSize = bytes.readUInt32LE(HEADER + 8);
  }

  /** The root bucket of the later of the two meta pages. */
  root(): Buffer {
    const first = this.#page(0n).subarray(HEADER);
    const second = this.#page(1n).subarray(HEADER);
    return (first.readBigUInt64LE(48) > second.readBigUInt64LE(48) ? first : second).subarray(16);
  }

  /** Returns a bucket's keys and values. A small bucket has the page ID 0, and its page follows inline. */
  entriesOf(bucket: Buffer | undefined): Map<string, Buffer> {
    if (!bucket) return new Map();
    const id = bucket.readBigUInt64LE(0);
    return new Map(this.#walk(id === 0n ? bucket.subarray(HEADER) : this.#page(id), 0));
  }

  #page(id: bigint): Buffer {
    return this.#bytes.subarray(Number(id) * this.#pageSize);
  }

  *#walk(page: Buffer, depth: number): Iterable<[string, Buffer]> {
    if (depth > MAX_DEPTH) throw invalid("its pages form a cycle");
    for (let index = 1; index <= page.readUInt16LE(10); index++) {
      const element = page.subarray(index * HEADER);
      if (page.readUInt16LE(8) === BRANCH_PAGE) {
        yield* this.#walk(this.#page(element.readBigUInt64LE(8)), depth + 1);
        continue;
      }
      const key = element.readUInt32LE(4);
      const value = key + element.readUInt32LE(8);
      yield [element.toString("latin1", key, value), element.subarray(value, value + element.readUInt32LE(12))];
    }
  }
}

/** Returns the node's tasks as they were assigned: with the spec of that time, and without a status. */
export function readDockerTasks(dockerDir: string): Task[] {
  const file = new BoltFile(readFileSync(join(dockerDir, "worker", "tasks.db")));
  const buckets = file.entriesOf(file.entriesOf(file.entriesOf(file.root()).get("v1")).get("tasks"));
  return [...buckets.values()].flatMap((bucket) => {
    const data = file.entriesOf(bucket).get("data");
    return data ? fromBinary(TaskSchema, data) : [];
  });
}
