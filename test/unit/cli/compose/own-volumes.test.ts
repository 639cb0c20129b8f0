/** Which volumes `skein compose down --volumes` deletes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { mountingService, sortVolumes } from "../../../../src/cli/compose/own-volumes.ts";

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
