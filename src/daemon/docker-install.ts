/** What is on this host of a Docker Engine: its settings, which may be wanted, and its data, which are not ours. */
import { existsSync } from "node:fs";
import { conflict } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { DaemonConfig } from "./settings.ts";

const DOCKER_CONFIG = "/etc/docker/daemon.json";

/** Both engines would take the other's containers, volumes and networks for their own. */
export function refuseDockersData(dataRoot: string): void {
  const signs = ["image/overlay2", "image/overlayfs", "network/files/local-kv.db"];
  const found = signs.find((sign) => existsSync(`${dataRoot}/${sign}`));
  if (!found) return;
  throw conflict(
    `--data-root ${dataRoot} has the data of a Docker Engine (${found}): give skeind a directory of its own, such as ${dataRoot}/skein`,
  );
}

/** Nothing of Docker's is applied in silence, and nothing is left out in silence either. */
export function logDockerConfigHint({ fromDocker }: DaemonConfig, log: Logger): void {
  if (fromDocker) {
    const { path, taken, left } = fromDocker;
    log.info("Docker's settings are taken over", {
      file: path,
      taken: taken.join(","),
      ...(left.length > 0 && { leftToDocker: left.join(",") }),
    });
  } else if (existsSync(DOCKER_CONFIG)) {
    log.info(`${DOCKER_CONFIG} is there and is not read: --docker-config ${DOCKER_CONFIG} takes its settings over`);
  }
}
