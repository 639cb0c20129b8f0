/**
 * A routing mesh for tests with real packets: a client and hosts on one bridge. Each host has its gateway bridge, its
 * ingress_sbox and a task. A separate bridge stands in for the ingress overlay.
 */

import { hasKernelFeature } from "../../../../src/kernel/feature.ts";
import { writeSysctl } from "../../../../src/kernel/sysctl.ts";
import type { NetNs } from "../../../../src/kernel/types.ts";
import { meshHostSysctls, meshHostTable } from "../../../../src/network/balancer/mesh-host.ts";
import { meshSandboxTable } from "../../../../src/network/balancer/mesh-sandbox.ts";
import { planMeshTask } from "../../../../src/network/balancer/mesh-task.ts";
import type { MeshTask } from "../../../../src/network/balancer/types.ts";
import { replaceScript } from "../../../../src/network/plan/nft-table.ts";
import type { Lab } from "./topology.ts";

interface Host {
  readonly ns: NetNs;
  readonly sandbox: NetNs;
  readonly task: NetNs;
  readonly address: string;
  readonly entry: { readonly address: string; readonly mac: string };
  readonly taskAddress: string;
  /** Another container on docker_gwbridge. */
  readonly neighbour: NetNs;
}

interface Mesh {
  readonly client: NetNs;
  readonly hosts: readonly Host[];
  setBackends(...backends: { address: string; returnsToEntry: boolean }[]): void;
}

const usualPorts = (["tcp", "udp"] as const).map((protocol) => ({ protocol, publishedPort: 8080, targetPort: 80 }));

export async function build(
  lab: Lab,
  count: number,
  egressHook = true,
  mtu = 1500,
  ports: MeshTask["ports"] = usualPorts,
): Promise<Mesh> {
  const lan = lab.namespace();
  lab.bridge(lan, "br0");
  const ingress = lab.namespace();
  lab.bridge(ingress, "br0", "10.0.0.1/24");
  const client = lab.namespace();
  lab.plug(client, "eth0", ["192.168.50.100/24"], lan, "br0");

  const hosts: Host[] = [];
  for (let i = 1; i <= count; i++) {
    const ns = lab.namespace();
    const address = `192.168.50.${i}`;
    lab.plug(ns, "eth0", [`${address}/24`], lan, "br0");
    lab.bridge(ns, "docker_gwbridge", "172.18.0.1/16");
    const sandbox = lab.namespace();
    // MACs that are unrelated to the addresses.
    const entry = { address: `10.0.0.${10 + i}`, mac: `02:f7:3c:91:aa:0${i}` };
    lab.plug(sandbox, "eth0", [`${entry.address}/24`], ingress, "br0", entry.mac);
    lab.plug(sandbox, "eth1", ["172.18.0.2/16"], ns, "docker_gwbridge");
    lab.route(sandbox, "172.18.0.1");
    const task = lab.namespace({ "net.ipv4.conf.all.rp_filter": "1", "net.ipv4.conf.default.rp_filter": "1" });
    const taskAddress = `10.0.0.${50 + i}`;
    lab.plug(task, "eth0", [`${taskAddress}/24`], ingress, "br0");
    lab.plug(task, "eth1", ["172.18.0.3/16"], ns, "docker_gwbridge");
    lab.route(task, "172.18.0.1");
    for (const ns of [sandbox, task]) lab.setMtu(ns, "eth0", mtu);
    await lab.serve(task, 80, `task${i}`);
    await lab.serve(task, 81, `private${i}`);
    const neighbour = lab.namespace();
    lab.plug(neighbour, "eth0", ["172.18.0.4/16"], ns, "docker_gwbridge");
    lab.route(neighbour, "172.18.0.1");
    hosts.push({ ns, sandbox, task, address, entry, taskAddress, neighbour });
  }
  for (const { ns, task, taskAddress } of hosts) {
    lab.nft(
      ns,
      replaceScript(
        meshHostTable({
          bridge: "docker_gwbridge",
          bridgeSubnet: "172.18.0.0/16",
          ingressSubnet: "10.0.0.0/24",
          sandbox: "172.18.0.2",
          ports,
        }),
      ),
    );
    for (const [key, value] of Object.entries(meshHostSysctls({ bridge: "docker_gwbridge" }))) {
      writeSysctl(key, value, ns);
    }
    lab.apply(
      task,
      planMeshTask({
        ingressDevice: "eth0",
        ingressAddress: taskAddress,
        ingressSubnet: "10.0.0.0/24",
        defaultSource: "172.18.0.3",
        defaultDevice: "eth1",
        socketLookup: hasKernelFeature("nftSocket"),
        ports,
        acceptProxyPorts: [],
        entries: hosts.map(({ entry }) => entry),
        egressHook,
      }),
    );
  }
  return {
    client,
    hosts,
    setBackends(...backends) {
      for (const { sandbox, entry } of hosts) {
        const table = meshSandboxTable({
          ingressDevice: "eth0",
          ingressAddress: entry.address,
          gatewayDevice: "eth1",
          gatewaySubnet: "172.18.0.0/16",
          ports: ports.map((port) => ({ ...port, backends })),
        });
        lab.nft(sandbox, replaceScript(table));
      }
    },
  };
}
