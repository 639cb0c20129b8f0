/**
 * Writes a minimal version of Docker's `config.v2.json` next to a container's log. Collectors that read the log files
 * (Fluent Bit, Fluentd) take the container's name, image and labels from it. The engine never reads it.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { writeFileAtomicNoSync } from "../../base/storage/file.ts";
import type { Logger } from "../../base/log.ts";
import type { ContainerRecord } from "./container-record.ts";

const FILE = "config.v2.json";

export const hasDockerConfig = (dir: string): boolean => existsSync(join(dir, FILE));

/** Never throws: a container runs without the file. */
export function writeDockerConfig(dir: string, record: ContainerRecord, logPath: string, log: Logger): void {
  const { Hostname, Image, Labels } = record.config;
  const document = {
    ID: record.id,
    // This must precede `Config`, because some collectors search the text for the first "Name".
    Name: `/${record.name}`,
    Created: record.created,
    Image: record.imageId,
    LogPath: logPath,
    Config: { Hostname, Image, Labels },
  };
  try {
    writeFileAtomicNoSync(join(dir, FILE), JSON.stringify(document));
  } catch (error) {
    log.warn(`failed to write ${FILE}; log collectors may lack the container's name`, { container: record.id, error });
  }
}
