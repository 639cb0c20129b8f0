/** A swarm of either engine for real applications: three workers, and a manager that has the registry and the client. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { ask } from "../../../bench/support/api.ts";
import { inParallel } from "../../../src/base/async.ts";
import { dockerOk } from "../../../src/lab/docker.ts";
import { LayerWriter } from "../../../src/lab/image/layer.ts";
import { hostOf } from "../../../src/lab/lab.ts";
import { shapeLink } from "../../../src/lab/link-shaping.ts";
import { serveNoNames } from "../../interop/support/nxdomain-server.ts";
import { TestLab } from "../lab.ts";
import { startRegistry } from "../registry.ts";
import { eventually, HANG_TIMEOUT_MS } from "../wait.ts";
import { type ImageName, imageOf } from "./images.ts";
import { pusherTo } from "./push.ts";

export const workers = ["worker-1", "worker-2", "worker-3"] as const;

export type Engine = "skein" | "docker";
export type Swarm = Awaited<ReturnType<typeof startSwarm>>;

interface Task {
  readonly NodeID: string;
  readonly Slot: number;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
  readonly Spec: { readonly ContainerSpec: { readonly Image: string } };
}

export async function startSwarm(name: string, subnet: string, engine: Engine) {
  await using held = new AsyncDisposableStack();
  const names = ["manager", ...workers];
  const lab = held.use(
    await TestLab.up(name, subnet, { names, images: [], dockerd: engine === "docker" ? names : [] }),
  );
  held.use(await serveNoNames(lab));
  await lab.swarm();
  const { host: manager, state } = hostOf(lab.lab, "manager");
  const registry = held.use(
    await startRegistry({ scratch: manager.stateDir, state }, 5000, { address: manager.address }),
  );
  const push = pusherTo(registry.address);
  const get = async (path: string) => JSON.parse((await ask(manager, "GET", path)).text);

  async function runningTasks(service: string): Promise<Task[]> {
    const tasks: Task[] = await get(`/tasks?filters=${encodeURIComponent(JSON.stringify({ service: [service] }))}`);
    return tasks.filter(({ DesiredState, Status }) => DesiredState === "running" && Status.State === "running");
  }

  const resources = held.move();
  return {
    lab,
    manager,
    runningTasks,
    hostOfTask: async (task: Task): Promise<string> => (await get(`/nodes/${task.NodeID}`)).Description.Hostname,

    /** Whether all nodes are ready and all services have their tasks. */
    async isComplete(): Promise<boolean> {
      const nodes: { Status: { State: string } }[] = await get("/nodes");
      const services: { ServiceStatus: { RunningTasks: number; DesiredTasks: number } }[] =
        await get("/services?status=true");
      return (
        nodes.every(({ Status }) => Status.State === "ready") &&
        services.every(({ ServiceStatus }) => ServiceStatus.RunningTasks === ServiceStatus.DesiredTasks)
      );
    },

    async provide(image: ImageName, hosts: readonly string[]): Promise<void> {
      const reference = await push(await imageOf(image));
      await inParallel(hosts, hosts.length, async (host) => {
        await dockerOk(lab.host(host), ["pull", "--quiet", reference], { timeoutMs: 2 * HANG_TIMEOUT_MS });
        await lab.ok(host, "tag", reference, image);
      });
    },

    async limitDownloads(megabits: number): Promise<void> {
      for (const worker of workers) await shapeLink(lab.host(worker), { rate: megabits });
    },

    /** Pushes the image with one more layer of random data, and returns its reference. */
    async pushRelease(image: ImageName, megabytes: number): Promise<string> {
      const { layers, config } = await imageOf(image);
      const layer = await new LayerWriter().file("release", randomBytes(megabytes * 1e6)).finish();
      return await push({ layers: [...layers, layer], config });
    },

    /** Updates a service, and waits until all of its replicas run the image. */
    async update(service: string, reference: string): Promise<void> {
      await lab.ok("manager", "service", "update", "--detach", "--image", reference, service);
      const { Spec } = await get(`/services/${service}`);
      const isUpdated = async () => {
        const images = (await runningTasks(service)).map((task) => task.Spec.ContainerSpec.Image.split("@")[0]);
        assert.deepEqual(images, Array(Spec.Mode.Replicated.Replicas).fill(reference));
        return true;
      };
      await eventually(`${service} is updated`, isUpdated, 3 * HANG_TIMEOUT_MS);
    },

    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}
