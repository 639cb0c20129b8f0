/**
 * Runs random commands on volumes and containers, with exits and daemon restarts. A model tracks which operation may
 * remove which volume. After each command, those volumes must be gone and every other file must still exist.
 */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { volumeCreate } from "../../../../src/engine/request-schemas.ts";
import { seedRange } from "../../../support/long-form.ts";
import { random } from "../../../support/random.ts";
import { eventually } from "../../../support/wait.ts";
import { FakeProcess, request, settle, type TestHost, testHost } from "../fakes.ts";

interface Mount {
  readonly Type: string;
  readonly Name: string;
}

/** The model of a container. */
interface Known {
  readonly id: string;
  readonly mounts: readonly string[];
  /** The anonymous volumes created for it. */
  readonly own: readonly string[];
  readonly autoRemove: boolean;
}

class Session {
  readonly #host: TestHost;
  readonly #pick: (below: number) => number;
  readonly #containers = new Map<string, Known>();
  /** Every volume, and whether it has a name of its own. */
  readonly #volumes = new Map<string, { readonly named: boolean; readonly file: string }>();
  readonly trail: string[] = [];

  constructor(host: TestHost, seed: number) {
    this.#host = host;
    this.#pick = random(seed);
  }

  #one<T>(all: Iterable<T>): T | undefined {
    const list = [...all];
    return list[this.#pick(list.length || 1)];
  }

  #inUse(volume: string): boolean {
    return [...this.#containers.values()].some(({ mounts }) => mounts.includes(volume));
  }

  /** Adds new volumes to the model and writes a marker file into each. */
  async #learn(): Promise<string[]> {
    const { Volumes } = await this.#host.engine.volumes.list(new Map());
    const fresh = Volumes.filter(({ Name }) => !this.#volumes.has(String(Name)));
    for (const { Name, Mountpoint } of fresh) {
      const file = join(String(Mountpoint), "file");
      writeFileSync(file, String(Name));
      this.#volumes.set(String(Name), { named: String(Name).length < 64, file });
    }
    return fresh.map(({ Name }) => String(Name));
  }

  /** Records a container's removal; with `volumes`, also that of its anonymous volumes. */
  #gone(id: string, volumes: boolean): void {
    const known = this.#containers.get(id);
    this.#containers.delete(id);
    for (const name of volumes ? (known?.own ?? []) : []) if (!this.#inUse(name)) this.#volumes.delete(name);
  }

  async #create(): Promise<void> {
    const { containers } = this.#host.engine;
    const other = this.#one(this.#containers.keys());
    const volume = () => this.#one(this.#volumes.keys()) ?? "v0";
    const ways: (() => object)[] = [
      () => ({ Binds: [`${volume()}:/a`] }),
      () => ({ Binds: [`v${this.#pick(4)}:/a`, "/b"] }),
      () => ({
        Mounts: [
          { Type: "volume", Source: volume(), Target: "/a" },
          { Type: "volume", Target: "/b" },
        ],
      }),
      () => ({ ...(other && { VolumesFrom: [other] }), Binds: ["/c"] }),
    ];
    const autoRemove = this.#pick(3) === 0;
    const host = { AutoRemove: autoRemove, ...this.#one(ways)?.() };
    const config = this.#pick(2) === 0 ? { Volumes: { "/image": {} } } : {};
    if (this.#pick(6) === 0) {
      const { create } = this.#host.runtime;
      this.#host.runtime.create = async () => {
        throw new Error("no space left on device");
      };
      await assert.rejects(containers.create(request({ host, config })), /no space/);
      this.#host.runtime.create = create;
      const left = await this.#learn();
      assert.ok(left.every((name) => name.length < 64));
      return;
    }
    const { Id } = await containers.create(request({ host, config }));
    const { Mounts } = (await containers.inspect(Id)) as unknown as { Mounts: Mount[] };
    const own = (await this.#learn()).filter((name) => name.length === 64);
    this.#containers.set(Id, { id: Id, mounts: Mounts.map(({ Name }) => Name), own, autoRemove });
    if (this.#pick(3) > 0) await containers.start(Id);
  }

  async #remove({ id, autoRemove }: Known): Promise<void> {
    const { containers } = this.#host.engine;
    const volumes = this.#pick(2) === 0;
    // With --rm, they are removed when the process exits, which happens here.
    const ends = autoRemove && containers.state(id).status === "running";
    await containers.remove(id, { force: true, volumes });
    this.#gone(id, volumes || ends);
  }

  async step(): Promise<void> {
    const { engine, runtime } = this.#host;
    const container = this.#one(this.#containers.values());
    const volume = this.#one(this.#volumes.keys());
    const commands: Record<string, () => Promise<unknown>> = {
      create: () => this.#create(),
      run: () => this.#create(),
      "volume create": async () => {
        await engine.volumes.create(volumeCreate({ Name: this.#pick(2) ? `v${this.#pick(4)}` : "" }, ""));
        await this.#learn();
      },
      end: async () => {
        const process = container && runtime.processes.get(container.id);
        process?.end(this.#pick(2));
        await settle(20);
        if (process && container.autoRemove) this.#gone(container.id, true);
      },
      rm: async () => container && (await this.#remove(container)),
      "volume rm": async () => {
        if (volume === undefined) return;
        const removed = engine.volumes.remove(volume, this.#pick(2) === 0);
        if (this.#inUse(volume)) await assert.rejects(removed, /volume is in use/);
        else {
          await removed;
          this.#volumes.delete(volume);
        }
      },
      "volume prune": async () => {
        const all = this.#pick(4) === 0;
        await engine.volumes.prune(new Map(all ? [["all", ["1"]]] : []));
        for (const [name, { named }] of this.#volumes) {
          if ((all || !named) && !this.#inUse(name)) this.#volumes.delete(name);
        }
      },
      "restart of the daemon": async () => {
        // The killed daemon must not receive any more exit events.
        for (const id of runtime.processes.keys()) runtime.processes.set(id, new FakeProcess());
        await this.#host.restart();
        await settle(20);
      },
    };
    const command = this.#one(Object.keys(commands)) ?? "";
    this.trail.push(command);
    await commands[command]?.();
    await settle(20);
    const names = async () => (await engine.volumes.list(new Map())).Volumes.map(({ Name }) => String(Name)).sort();
    const wanted = [...this.#volumes.keys()].sort();
    // The volumes of a --rm container are removed in the background.
    await eventually("the volumes are removed", async () => (await names()).length <= wanted.length);
    assert.deepEqual(await names(), wanted);
    for (const [name, { file }] of this.#volumes) assert.equal(readFileSync(file, "utf8"), name);
  }
}

for (const seed of seedRange(8, 300)) {
  test(`no file is lost unless its removal was requested, seed ${seed}`, async () => {
    await using host = await testHost();
    const session = new Session(host, seed);
    for (let step = 0; step < 80; step++) {
      await session.step().catch((error: unknown) => {
        throw new Error(`after ${session.trail.slice(-12).join(", ")}: ${error}`, { cause: error });
      });
    }
  });
}
