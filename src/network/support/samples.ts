/**
 * The sample tables that `capabilities.ts` loads to test each capability. The real planners render them for a small
 * made-up swarm. Pure.
 */
import { MAX_INLINE_BACKENDS } from "../../kernel/types.ts";
import { meshHostTable } from "../balancer/mesh-host.ts";
import { meshSandboxTable } from "../balancer/mesh-sandbox.ts";
import { planMeshTask } from "../balancer/mesh-task.ts";
import { portsTable } from "../balancer/ports.ts";
import type { NamedTask } from "../balancer/types.ts";
import { MAX_SHARED_MAP_TASKS, vipTable } from "../balancer/vip.ts";
import { bridgesOf } from "../plan/bridges.ts";
import { conntrackPinTable } from "../plan/conntrack-pin.ts";
import { bridgeFirewall } from "../plan/firewall.ts";
import { flowParts } from "../plan/flow-sets.ts";
import type { Attached } from "../plan/inputs.ts";
import { type PlannedTable, tableOf } from "../plan/nft-table.ts";
import { tunnelTable } from "../plan/vxlan-filter.ts";
import { CallerSets } from "../policy/callers.ts";
import { egressTables } from "../policy/egress.ts";
import { filterTable, replyOnlyTable } from "../policy/filter.ts";
import { guardTable } from "../policy/guards.ts";
import type { TrackingFamily } from "../policy/tracking.ts";
import type { EndpointState, NetworkState } from "../state.ts";
import type { DriverName } from "../types.ts";

/** The only device of a new namespace. */
const DEVICE = "lo";
const MAC = "02:42:00:00:00:01";
const SUBNET = "192.0.2.0/24";
const ADDRESS = "192.0.2.2";
const port = { protocol: "tcp", publishedPort: 80 } as const;

const addresses = (count: number): string[] => Array.from({ length: count }, (_, n) => `192.0.2.${n + 2}`);

const network = (driver: DriverName): NetworkState => ({
  userSubnets: true,
  bridgeByUser: false,
  spec: {
    id: "sample",
    name: "sample",
    driver,
    scope: driver === "overlay" ? "swarm" : "local",
    created: "",
    enableIPv4: true,
    enableIPv6: driver === "overlay",
    internal: false,
    attachable: true,
    ingress: false,
    configOnly: false,
    configFrom: "",
    ipam: {
      driver: "default",
      options: null,
      config: [
        { subnet: SUBNET, gateway: "192.0.2.1" },
        ...(driver === "overlay" ? [{ subnet: "2001:db8::/64" }] : []),
      ],
    },
    options: {},
    labels: {},
  },
});

const endpoint: EndpointState = {
  id: "sample",
  networkId: "sample",
  name: "sample",
  aliases: [],
  ifName: "eth0",
  outerName: "veth0",
  mac: MAC,
  ipv4: `${ADDRESS}/24`,
  ipv6: "2001:db8::2/64",
  role: "user",
};

/** A sample task whose labels use every kind of policy rule. */
const task: Attached = {
  endpoint,
  sandbox: {
    id: "sample",
    kind: "container",
    activity: "active",
    endpoints: [endpoint],
    ports: [],
    request: {
      id: "sample",
      mode: "private",
      hostname: "",
      domainname: "",
      dns: { servers: [], search: [], options: [] },
      extraHosts: [],
      ports: [],
    },
    policy: {
      workload: { kind: "service", name: "sample", stack: "" },
      labels: {
        "skein.policy.from": "sample",
        "skein.policy.80-81.from": "*",
        "skein.policy.to": "example.com 198.51.100.0/24",
        "skein.policy.443.to": "internet",
      },
    },
  },
};

export const bridgeSample = (): PlannedTable[] => [
  bridgeFirewall(bridgesOf({ networks: new Map([["sample", network("bridge")]]) })),
  conntrackPinTable,
];

export const portsSample = (): PlannedTable[] => [
  portsTable({
    bridges: [{ name: DEVICE, subnets: [SUBNET] }],
    ports: [{ protocol: "tcp", hostIp: "", hostPort: 80, address: ADDRESS, containerPort: 80 }],
  }),
];

export const overlaySample = (): PlannedTable[] => [
  tunnelTable(
    { dataPathAddress: ADDRESS, advertiseAddress: ADDRESS, dataPathPort: 4789 },
    [],
    { address: ADDRESS, wired: true },
    [DEVICE],
  ),
  vipTable([{ id: "sample", vip: "192.0.2.254", backends: addresses(MAX_SHARED_MAP_TASKS + 1) }]),
];

function entrySample(sticky?: readonly NamedTask[]): PlannedTable[] {
  const tasks = addresses(MAX_INLINE_BACKENDS + 1);
  const ingressSubnet = SUBNET;
  const bridgeSubnet = "198.51.100.0/24";
  return [
    meshHostTable({
      bridge: DEVICE,
      bridgeSubnet,
      sandbox: "198.51.100.2",
      ingressSubnet,
      ports: [{ ...port, bound: [SUBNET], ...(sticky && { isSticky: true }) }],
      leg: { device: DEVICE, mark: 1, mask: 1, near: [SUBNET], localToTasks: [], ports: [{ ...port, tasks }] },
    }),
    meshSandboxTable({
      ingressDevice: DEVICE,
      ingressAddress: ADDRESS,
      gatewayDevice: DEVICE,
      gatewaySubnet: bridgeSubnet,
      ports: [
        { ...port, backends: tasks.map((address) => ({ address, returnsToEntry: false })), ...(sticky && { sticky }) },
      ],
    }),
  ];
}

export const meshSample = (kernel: { egressHook: boolean; socketLookup: boolean }): PlannedTable[] => [
  ...entrySample(),
  ...planMeshTask({
    ingressDevice: DEVICE,
    ingressAddress: ADDRESS,
    ingressSubnet: SUBNET,
    defaultSource: "198.51.100.3",
    defaultDevice: DEVICE,
    ports: [
      { ...port, targetPort: 80 },
      { protocol: "udp", publishedPort: 53, targetPort: 53 },
    ],
    acceptProxyPorts: [],
    entries: [{ address: "192.0.2.3", mac: MAC }],
    ...kernel,
  }).tables,
];

export const affinitySample = (): PlannedTable[] => entrySample([{ task: "sample.1.id", address: ADDRESS }]);

export const flowsSample = (): PlannedTable[] => [tableOf("inet", "skein-flows", flowParts("egress"))];

export const guardsSample = (): PlannedTable[] => [
  guardTable(network("overlay"), { senders: [task], isEveryPort: true, closed: [task], restricted: [task] }),
];

export function policySample(family: TrackingFamily): PlannedTable[] {
  const records = [{ mac: MAC, address: ADDRESS, workload: { kind: "service", name: "sample", stack: "" } } as const];
  return [
    ...guardsSample(),
    replyOnlyTable(family, [task], [`${ADDRESS} . 1`]),
    filterTable(family, network("overlay"), [task], (callers) => new CallerSets(undefined).parts(callers, [records])),
    ...egressTables([task], () => []),
  ];
}
