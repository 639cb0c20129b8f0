/** The writes that a new, upgraded, restored or force-recreated swarm needs before its first leadership term. */
import { existsSync, rmSync } from "node:fs";
import type { ObjectStore } from "../../store/store.ts";
import { markRestored } from "../deciding/restored.ts";
import { createFirstObjects } from "../membership/bootstrap.ts";
import { forgetOtherManagers } from "../membership/leadership/force-new.ts";
import { migrateBeforeTerm } from "../deciding/migrations/migrator.ts";
import type { ForkRecord } from "../membership/split-brain/fork-record.ts";
import { type ManagerOptions, restoreMarker } from "../types.ts";
import type { ManagerPeers } from "./peers.ts";
import type { ManagerTransport } from "./transport.ts";

type Options = Pick<ManagerOptions, "stateDir" | "bootstrap" | "clock" | "log">;

interface Dependencies {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly transport: Pick<ManagerTransport, "credentials" | "advertisedAddr">;
  readonly peers: Pick<ManagerPeers, "follow">;
  readonly forks: Pick<ForkRecord, "isPending" | "setPending">;
}

export class FirstTerm {
  readonly #options: Options;
  readonly #dependencies: Dependencies;
  #hasBegun = false;

  constructor(options: Options, dependencies: Dependencies) {
    this.#options = options;
    this.#dependencies = dependencies;
  }

  /** Call before every term. Writes only what is still missing. */
  async prepare(store: ObjectStore): Promise<void> {
    const { bootstrap, clock, stateDir } = this.#options;
    const { clusterId, forks, nodeId, peers, transport } = this.#dependencies;
    if (bootstrap && !this.#hasBegun && !store.view.get("cluster", clusterId)) {
      await createFirstObjects(store, transport.credentials, bootstrap, transport.advertisedAddr);
    }
    await migrateBeforeTerm(store, clock.now());
    if (forks.isPending) {
      await forgetOtherManagers(store, nodeId, clock.now());
      peers.follow(store.view);
      forks.setPending(false);
    }
    if (!existsSync(restoreMarker(stateDir))) return;
    await store.update((tx) => markRestored(tx, Math.random(), clock.now()));
    this.forgetRestore();
  }

  onBegun(): void {
    this.#hasBegun = true;
  }

  forgetRestore(): void {
    try {
      rmSync(restoreMarker(this.#options.stateDir), { force: true });
    } catch (error) {
      this.#options.log.warn("failed to remove the marker of a restore", { error });
    }
  }
}
