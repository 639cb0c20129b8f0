/** The call with which a manager probes the ports between nodes. Only nodes with the feature `port-probe` serve it. */
import * as z from "zod";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { type ProbeParty, probeChannels } from "../../base/net/port-probe.ts";
import { isBehindNat } from "../status/nat.ts";
import { type NodeCaller, nodeCall } from "./node-call.ts";

const ip = z.union([z.ipv4(), z.ipv6()]);
const ipOrNone = z.union([ip, z.literal("")]);
const index = z.int().min(0);

export const portProbeCall = nodeCall(
  { method: "POST", path: "/skein/v1/node/port-probe", fieldsIn: "body" },
  {
    request: z.object({
      run: z.uuid(),
      self: index,
      sends: z.array(z.object({ to: index, channel: z.enum(probeChannels), address: ip })).max(256),
    }),
    response: z.object({
      address: ipOrNone,
      dataPathAddress: ipOrNone,
      wireguardObstacle: z.string().max(500),
      passed: z.array(z.string().max(64)).max(256),
    }),
    timeoutMs: () => 10_000,
  },
);

export const probePartyOf = (node: Node, caller: NodeCaller): ProbeParty & { readonly node: Node } => ({
  node,
  seen: node.status?.addr,
  isBehindNat: isBehindNat(node),
  probe: (request) => caller(portProbeCall, request),
});
