/**
 * Stores a swarm task's secrets and configs as files, and converts its network attachments for the record.
 *
 * The files are on a dedicated tmpfs, whatever the run directory is on, so secrets never reach a disk and only root can
 * open them. Each file is bind-mounted separately, so the container's user needs no access to the directory. The tmpfs
 * exists from the first task to the last and survives daemon restarts.
 */
import { chmodSync, chownSync, mkdirSync, readdirSync, rmdirSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { makeDirectory } from "../../../base/storage/file.ts";
import { mountWith, unmount } from "../../../kernel/mounts/mount.ts";
import type { EngineContext } from "../../context.ts";
import type { ContainerRecord } from "../../store/container-record.ts";
import type { TaskExtras } from "../../types.ts";

const homeOf = (ctx: EngineContext): string => join(ctx.paths.run, "tasks");
const taskDir = (ctx: EngineContext, id: string): string => join(homeOf(ctx), id);

const isMounted = (dir: string): boolean => statSync(dir).dev !== statSync(dirname(dir)).dev;

function openHome(home: string): void {
  makeDirectory(home, 0o700);
  if (!isMounted(home)) mountWith("tmpfs", "skein-tasks", home, ["mode=0700"]);
}

/** Never throws, because an error would leave the container stuck in removal. */
export function removeTaskFiles(ctx: EngineContext, id: string): void {
  const home = homeOf(ctx);
  ctx.leftovers.remove(taskDir(ctx, id));
  try {
    if (!statSync(home, { throwIfNoEntry: false }) || readdirSync(home).length > 0) return;
    if (isMounted(home)) unmount(home);
    rmdirSync(home);
  } catch {
    // The tmpfs stays for the next task.
  }
}

export function storeTask(
  ctx: EngineContext,
  id: string,
  task: TaskExtras,
  undo: AsyncDisposableStack,
): ContainerRecord["task"] {
  const dir = taskDir(ctx, id);
  undo.defer(() => removeTaskFiles(ctx, id));
  if (task.files.length > 0) {
    openHome(homeOf(ctx));
    mkdirSync(dir, { recursive: true, mode: 0o700 });
  }
  const files = task.files.map((file, index) => {
    const path = join(dir, String(index));
    writeFileSync(path, file.data, { mode: 0o600 });
    chownSync(path, file.uid, file.gid);
    chmodSync(path, file.mode);
    return { target: file.target, path };
  });
  const attachments = task.attachments.map(({ network, lbAddress, request }) => ({
    networkId: network.id,
    networkName: network.name,
    lbAddress: lbAddress ?? "",
    request: {
      name: request.name,
      aliases: request.aliases,
      ipv4: request.ipv4 ?? "",
      ipv6: request.ipv6 ?? "",
      mac: request.mac ?? "",
      driverOptions: request.driverOptions ?? {},
      service: request.service,
    },
  }));
  return { attachments, files, policy: task.policy, version: task.version };
}
