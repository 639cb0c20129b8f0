/**
 * Serializes the changes of each container. The caller resumes once the record is on disk; the next change need not
 * wait for that.
 */
import { KeyedMutex } from "../../base/async.ts";
import type { ContainerStore } from "./containers.ts";

export class ContainerLocks extends KeyedMutex {
  readonly #registry: ContainerStore;

  constructor(registry: ContainerStore) {
    super();
    this.#registry = registry;
  }

  override async run<T>(id: string, job: () => Promise<T> | T): Promise<T> {
    try {
      return await super.run(id, job);
    } finally {
      await this.#registry.written(id);
    }
  }
}
