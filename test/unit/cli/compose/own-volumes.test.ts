/** Which volumes `skein compose down --volumes` deletes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { lostSlots, mountingService, sortVolumes } from "../../../../src/cli/compose/own-volumes.ts";
import type { SlotNodeState, StatefulSlotView } from "../../../../src/swarm/volumes/slot-views.ts";

const ADOPTED = "a".repeat(64);
const inStack = (name: string) => ({ "com.docker.stack.namespace": name });
const service = (Name: string, Labels: object, ...mounts: [source: string, labels?: object][]) => {
  const Mounts = mounts.map(([Source, labels]) => ({ Type: "volume", Source, VolumeOptions: { Labels: labels } }));
  return mountingService({ ID: Name, Spec: { Name, Labels, TaskTemplate: { ContainerSpec: { Mounts } } } }, "");
};

test("only the project's own volumes are deleted, and none that is external or that another project uses", () => {
  const shop = inStack("shop");
  const volumes = Object.entries<Record<string, string>>({
    shop_data: shop,
    shop_old: { "com.docker.compose.project": "shop" },
    shop_manual: {},
    [ADOPTED]: {},
    shop_stranger: {},
    shop_2_data: inStack("shop_2"),
    "external-in-file": shop,
    "external-in-spec": shop,
    borrowed: inStack("blog"),
    lent: shop,
    "lent-1": shop,
  }).map(([name, labels]) => ({ name, labels }));
  const { own, kept } = sortVolumes(volumes, {
    project: "shop",
    declared: ["shop_manual", "borrowed", "external-in-file"].map((name) => ({
      name,
      external: name.includes("external"),
    })),
    services: [
      service("shop_db", shop, [`{{if eq .Task.Slot "1"}}${ADOPTED}{{else}}x{{end}}`, shop], ["external-in-spec"]),
      service("shop_db-run-1", { "skein.run.stack": "shop" }, ["shop_data"]),
      service("blog_web", inStack("blog"), ["lent"], ["lent-{{.Task.Slot}}"]),
    ],
    slots: [{ serviceId: "blog_web", source: "lent-1" }],
  });
  assert.deepEqual(
    own.map(({ name }) => name),
    ["shop_data", "shop_old", "shop_manual", ADOPTED],
  );
  assert.deepEqual(Object.fromEntries(kept), {
    "external-in-file": "it is external",
    "external-in-spec": "it is external",
    borrowed: "the project blog has created it",
    lent: "the service blog_web mounts it",
    "lent-1": "the service blog_web mounts it",
  });
});

test("a slot gives up its volumes on a removed node only if all of them are the project's", () => {
  const slot = (name: string, state: SlotNodeState, ...sources: string[]): StatefulSlotView => ({
    name,
    service: name,
    serviceId: name,
    slot: 1,
    pinnedBy: ["default"],
    volumes: sources.map((source) => {
      const node = { id: "one", name: "one", state };
      return { source, kind: "local", node, pin: "pinned", otherCopies: [], oldCopies: [] };
    }),
  });
  const slots = [
    slot("lost", "removed", "shop_data"),
    slot("down", "down", "shop_data"),
    slot("external", "removed", "shop_data", "archive"),
    slot("foreign", "removed", "blog_data"),
  ];
  const declared = ["shop_data", "archive"].map((name) => ({ name, external: name === "archive" }));
  const lost = lostSlots(slots, { project: "shop", declared, services: [], slots: [] });
  assert.deepEqual(
    lost.map(({ name }) => name),
    ["lost"],
  );
});
