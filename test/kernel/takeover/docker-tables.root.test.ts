import assert from "node:assert/strict";
import { test } from "node:test";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { removeDockerTables } from "../../../src/takeover/host/docker-remains.ts";

test("the tables of Docker's nftables backend are removed, and the operator's stay", () => {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  const tables = ["ip docker-bridges", "ip6 docker-bridges", "ip docker-overlay", "inet docker-mine"];
  nft.run(tables.map((table) => `add table ${table}`).join("\n"));
  removeDockerTables(nft);
  assert.deepEqual(
    nft.tables().map(({ name }) => name),
    ["docker-mine"],
  );
});
