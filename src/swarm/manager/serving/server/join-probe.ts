/** The leader's side of `../../node/join-probe.ts`. */
import type { ProbeJoinRequest } from "#proto/skein/swarm/nodes_pb.js";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import { portProbeCall } from "../../../calls/probe-calls.ts";
import type { Executor } from "../../../types.ts";

/** `seen` is the source address of the call. */
export async function answerJoinProbe(
  { run, address, asReply }: ProbeJoinRequest,
  seen: string,
  probePorts: Executor["probePorts"],
) {
  if (!probePorts) throw new GrpcError(status.UNIMPLEMENTED, "this manager cannot probe ports");
  const addresses = address === "" ? [] : [...new Set([address, seen])];
  const channel = asReply ? "wireguard-reply" : "wireguard";
  const sends = addresses.map((to) => ({ to: 0, channel, address: to }));
  const request = portProbeCall.request.safeParse({ run, self: 1, sends });
  if (!request.success) throw new GrpcError(status.INVALID_ARGUMENT, "a probe needs a UUID and an IP address");
  const reply = await probePorts(request.data);
  return { address: reply.address, dataPathAddress: reply.dataPathAddress, passed: [...reply.passed], seen };
}
