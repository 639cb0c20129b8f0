/** Creates this node's volume transfer service, and gives it access to the engine's containers and to the swarm. */
import { realpathSync } from "node:fs";
import { realPath } from "../../../base/storage/file.ts";
import { isWithin } from "../../../kernel/mounts/mount-table.ts";
import type { NodeTransfers } from "../../../swarm/volumes/transfers.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import { volumeUsers } from "../../store/containers.ts";
import { sandboxedJobs } from "../../volumes/transfer/jobs.ts";
import { LocalTransfers } from "../../volumes/transfer/transfers.ts";
import { taskIdOf } from "../container.ts";
import { connectToTarget } from "./connect.ts";
import { exceptMountPoints } from "../../containers/files/mount-point-files.ts";

const hasMounts = ({ up, holdsVolumes, copies }: Container): boolean => up || holdsVolumes || copies > 0;

export function createTransfers(ctx: EngineContext): NodeTransfers {
  const { clock, log, network, paths, registry } = ctx;
  const node = () => ctx.swarm()?.node;
  const asker = { node, clock, isSilent: (host: string) => network.isSilent(host) };
  const dir = realpathSync(paths.volumes);
  return new LocalTransfers({
    dir,
    store: ctx.volumes,
    jobs: sandboxedJobs,
    clock,
    log,
    nodeId: () => node()?.local().nodeId ?? "",
    usersOf(volume) {
      const containers = new Map(registry.all().map((container) => [container.id, container]));
      return volumeUsers(ctx, volume).map((id) => {
        const container = containers.get(id);
        const taskId = taskIdOf(container?.record);
        // A container with an unreadable record may be running.
        return { container: id, taskId, isRunning: !container || hasMounts(container) };
      });
    },
    bindersOf(path) {
      // Resolve only sources in the old copies' directory, because other paths may block on a network file system.
      const isInside = (source: string) => source.includes("/.moved/") && isWithin(realPath(source), path);
      return registry
        .all()
        .filter((container) => hasMounts(container) && container.record.mounts.some(({ source }) => isInside(source)))
        .map(({ id }) => id);
    },
    exceptMountPoints: (directory) => exceptMountPoints(ctx, directory),
    connect: (request, targetNodeId, signal) => connectToTarget(asker, request, targetNodeId, signal),
  });
}
