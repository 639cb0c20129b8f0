/** `Status.IPAM` of `docker network inspect`: how many addresses of each subnet are in use, and how many are left. */
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { contains, firstIn, type Ip, lastOf, parseCidr, parseIp, plainIp, sizeOf } from "../../base/net/address.ts";
import type { NetworkSpec } from "../../network/types.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { EngineContext } from "../context.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import type { Json } from "../types.ts";

/** Docker's counters saturate at 64 bits. This is the largest double that Go clients can still decode as a uint64. */
const MAX_COUNT = 2n ** 64n - 2048n;

/** The addresses that the managers have allocated on a swarm network to tasks, services and nodes. */
function allocatedIn(control: ControlApi, networkId: string): string[] {
  const live = control.tasks().filter(({ status }) => (status?.state ?? TaskState.NEW) <= TaskState.RUNNING);
  const attachments = [
    ...live.flatMap((task) => task.networks),
    ...control.nodes().flatMap((node) => node.attachments),
  ];
  const vips = control.services().flatMap(({ endpoint }) => endpoint?.virtualIps ?? []);
  return [
    ...attachments.flatMap(({ network, addresses }) => (network?.id === networkId ? addresses : [])),
    ...vips.flatMap((vip) => (vip.networkId === networkId ? vip.addr : [])),
  ];
}

/** Returns undefined for an overlay network on a worker, because only managers know all of its addresses. */
export function allocatedOn(ctx: EngineContext, spec: NetworkSpec): string[] | undefined {
  if (spec.driver === "overlay") {
    const control = controlIfAny(ctx.swarm()?.node);
    return control && allocatedIn(control, spec.id);
  }
  return ctx.network.get(spec.id) ? ctx.network.endpoints(spec.id).flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6]) : [];
}

/** As in Docker, a subnet's own address, its broadcast address, gateway and auxiliary addresses count as in use. */
export function addressUsage(spec: NetworkSpec, allocated: readonly string[]): Json {
  const subnets = spec.ipam.config.flatMap((pool) => {
    const subnet = parseCidr(pool.subnet)?.subnet;
    if (!subnet) return [];
    const { family, base } = subnet;
    const named = [...allocated, pool.gateway ?? "", ...Object.values(pool.auxAddresses ?? {})];
    const reserved: Ip[] = [
      ...(sizeOf(subnet) > 2n ? [base, ...(family === 4 ? [lastOf(subnet)] : [])] : []).map((value) => ({
        family,
        value,
      })),
      ...(!pool.gateway && spec.driver === "bridge" ? [firstIn(subnet)] : []),
    ];
    const used = [...reserved, ...named.flatMap((text) => parseIp(plainIp(text)) ?? [])];
    const range = parseCidr(pool.ipRange ?? "")?.subnet ?? subnet;
    const countIn = (within: typeof subnet) =>
      new Set(used.filter((ip) => contains(within, ip)).map((ip) => ip.value)).size;
    const free = sizeOf(range) - BigInt(countIn(range));
    return [
      [pool.subnet, { IPsInUse: countIn(subnet), DynamicIPsAvailable: Number(free < MAX_COUNT ? free : MAX_COUNT) }],
    ];
  });
  return { IPAM: { Subnets: Object.fromEntries(subnets) } };
}
