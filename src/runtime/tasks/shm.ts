/**
 * /dev/shm for containers with a shareable IPC namespace: a tmpfs on the host that is bind-mounted into each of them.
 */
import { existsSync, mkdirSync, rmdirSync } from "node:fs";
import { mountWith, unmount } from "../../kernel/mounts/mount.ts";
import type { ContainerSpec } from "../types.ts";

const DEFAULT_SIZE = 64 * 1024 * 1024;

export class SharedMemory {
  readonly #dir: string;

  constructor(run: string) {
    this.#dir = `${run}/shm`;
  }

  /** Returns the host directory for the container's /dev/shm; undefined if it is private. */
  open(spec: ContainerSpec): string | undefined {
    const { ipcMode: mode } = spec;
    if (typeof mode === "object") return `${this.#dir}/${mode.containerId}`;
    if (mode !== "shareable") return undefined;
    const path = `${this.#dir}/${spec.id}`;
    this.close(spec.id);
    mkdirSync(path, { recursive: true, mode: 0o711 });
    const options = ["nosuid", "noexec", "nodev", "mode=1777", `size=${spec.shmSize || DEFAULT_SIZE}`];
    mountWith("tmpfs", "shm", path, options);
    return path;
  }

  /** Unmounts the tmpfs from the host, if it exists. Containers that joined keep their mounts. */
  close(id: string): void {
    const path = `${this.#dir}/${id}`;
    if (!existsSync(path)) return;
    unmount(path);
    rmdirSync(path);
  }
}
