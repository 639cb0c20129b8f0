/** Races between containerd's garbage collection of unused layers and a job that needs them again. */
import assert from "node:assert/strict";
import { readFileSync, utimesSync, writeFileSync } from "node:fs";
import { PassThrough, Readable } from "node:stream";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { type Containerd, connectContainerd, releaseLease, openLease } from "../../../src/runtime/containerd/client.ts";
import { containerdPaths } from "../../../src/runtime/containerd/config.ts";
import { hasChain, leaseChain } from "../../../src/runtime/images/chains.ts";
import { diskSpaceAt } from "../../../src/runtime/images/disk-space.ts";
import { ContainerdImages } from "../../../src/runtime/images/store.ts";
import type { LayerWork } from "../../../src/runtime/types.ts";
import { withoutReleasePrograms } from "../../support/programs.ts";
import { bench, busyboxTar } from "../../unit/runtime/support.ts";

test("layers that are collected between the check and the lease are recreated", async (t) => {
  // containerd 2 leases an existing snapshot when it refuses a commit, which leaves no race.
  using _older = withoutReleasePrograms();
  await using b = await bench();
  const paths = containerdPaths({ root: `${b.dir}/root`, run: `${b.dir}/run` });
  const containerd = connectContainerd(paths.socket, "skein", diskSpaceAt(b.dir), paths);
  t.after(() => containerd.close());
  let beforeHold: (() => Promise<void>) | undefined;
  const addResource: Containerd["leases"]["addResource"] = async (request, call) => {
    if (request.resource?.type?.startsWith("snapshots/")) await beforeHold?.();
    return await containerd.leases.addResource(request, call);
  };
  const racing = { ...containerd, leases: { ...containerd.leases, addResource } };
  const images = new ContainerdImages(racing, async () => [], nullLogger, {});
  /** Retains a chain until another job is about to lease it. */
  const doom = async (chain: string) => {
    const lease = await openLease(containerd);
    await leaseChain(containerd, chain, lease);
    beforeHold = async () => {
      beforeHold = undefined;
      await releaseLease(containerd, lease, true);
      assert.equal(await hasChain(containerd, chain), false, "collected");
    };
  };
  const leaving = async (name: string) => {
    const layer = await Array.fromAsync(busyboxTar({ name }));
    const id = await images.importTar(Readable.from(layer), { reference: name });
    const archive = new PassThrough();
    const [saved] = await Promise.all([Array.fromAsync(archive), images.save([name], archive)]);
    const chain = await images.topOf(id);
    await doom(chain);
    await images.remove(name, { inUse: () => undefined });
    return { chain, layer, saved };
  };
  const assertMadeAnew = async (chain: string) => {
    assert.equal(beforeHold, undefined, "the collector has run");
    assert.equal(await hasChain(containerd, chain), true);
  };

  await t.test("by a load, which knows their names before it unpacks", async () => {
    const { chain, saved } = await leaving("loaded");
    await images.load(Readable.from(saved));
    await assertMadeAnew(chain);
  });

  await t.test("by an import, which learns them afterwards", async () => {
    const { chain, layer } = await leaving("imported");
    await images.importTar(Readable.from(layer), { reference: "imported" });
    await assertMadeAnew(chain);
  });

  await t.test("by a step of a build", async () => {
    const step = async (work: LayerWork) => {
      const open = await work.open("");
      writeFileSync(`${open.upper}/file`, "made");
      utimesSync(`${open.upper}/file`, 1, 1);
      return (await work.commit(open, [])).chain;
    };
    await images.layers().work(async (work) => doom(await step(work)));
    await images.layers().work(async (work) => assertMadeAnew(await step(work)));
  });
});

test("the files of a removed and reloaded image are found in their new directories", async () => {
  await using b = await bench();
  const { images, layers } = b.runtime;
  const tar = await Array.fromAsync(busyboxTar({ tool: "again" }));
  for (let times = 0; times < 2; times++) {
    await images.importTar(Readable.from(tar), { reference: "tool" });
    const [top] = await layers.directories((await images.find("tool"))?.layers[0] ?? "");
    assert.equal(readFileSync(`${top}/tool`, "utf8"), "again");
    await images.remove("tool", { inUse: () => undefined });
  }
});
