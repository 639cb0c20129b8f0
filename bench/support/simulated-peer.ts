/**
 * The rest of a large swarm, for `bench/large-network.ts`: a node that announces tasks by gossip and runs none. A task's number
 * determines its name and its address, in the upper half of 10.200.0.0/16.
 */
import { randomBytes } from "node:crypto";
import type { EncryptionKey } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../src/base/log.ts";
import { randomMac } from "../../src/base/net/address.ts";
import { createGossip } from "../../src/gossip/gossip.ts";
import type { Gossip } from "../../src/gossip/types.ts";
import { ENDPOINT_TABLE, encodeEndpoint, encodePeer, PEER_TABLE } from "../../src/network/discovery/records.ts";
import type { EndpointState } from "../../src/network/state.ts";
import { joinAs, rootOf } from "./join.ts";
import { answer } from "./process.ts";
import { IdleHost } from "./scale-host.ts";

const [address = "", manager = "", token = "", networkId = ""] = process.argv.slice(2);
const keys = Promise.withResolvers<EncryptionKey[]>();
const host = Object.assign(new IdleHost("simulated"), {
  setNetworkKeys: async (received: EncryptionKey[]) => keys.resolve(received),
});
const addr = `${manager}:2377`;
const endpointIds = new Map<number, string>();
let gossip: Gossip | undefined;

const addressOf = (from: number, n: number) => `10.200.${from + (n >> 8)}.${n & 255}`;

interface SimulatedTask {
  readonly number: number;
  readonly service: number;
}

function announce({ number, service }: SimulatedTask): void {
  const id = randomBytes(32).toString("hex");
  const name = `service${service}`;
  const endpoint: EndpointState = {
    id,
    networkId,
    role: "user",
    ifName: "",
    outerName: "",
    ipv6: "",
    aliases: [id.slice(0, 12)],
    name: `${name}.${number}.${id.slice(0, 25)}`,
    mac: randomMac(randomBytes),
    ipv4: `${addressOf(128, number)}/16`,
    service: { id: name.padEnd(25, "x"), name, vip: addressOf(64, service), aliases: [], ingressPorts: [] },
  };
  endpointIds.set(number, id);
  gossip?.createEntry(PEER_TABLE, networkId, id, encodePeer(endpoint, address));
  gossip?.createEntry(ENDPOINT_TABLE, networkId, id, encodeEndpoint(endpoint, false));
}

answer(
  {
    join: async () => {
      await joinAs(host, { addr, token, rootPem: await rootOf(addr, token) });
      const ring = (await keys.promise).filter(({ subsystem }) => subsystem === "networking:gossip");
      gossip = await createGossip({ bindAddress: address, advertiseAddress: address, keys: ring, log: nullLogger });
      gossip.setBootstrap([manager]);
      await gossip.joinNetwork(networkId);
    },
    peers: () => gossip?.peers(networkId).length,
    announce: (tasks: SimulatedTask[]) => tasks.forEach(announce),
    withdraw: (number: number) => {
      const id = endpointIds.get(number) ?? "";
      for (const table of [ENDPOINT_TABLE, PEER_TABLE]) gossip?.deleteEntry(table, networkId, id);
    },
  },
  async () => gossip?.[Symbol.asyncDispose](),
);
