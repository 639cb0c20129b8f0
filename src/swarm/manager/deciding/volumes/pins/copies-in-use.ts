/** Which of a volume's or path's copies a new service may follow or inherit. This module is pure. */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import { holdsDatabase } from "../writers/servers.ts";
import { writingVersion } from "../writers/waits.ts";

/** Where another service writes to a source, a copy that nothing uses is an old one. A database yields only to a database. */
export function withoutOldCopies(pins: readonly VolumePin[], name: string, view: Reader): VolumePin[] {
  const hasDatabase = ({ mounts }: VolumePin) => mounts.some(holdsDatabase);
  const live = pins.filter(
    (pin) => pin.serviceName !== name && !pin.provisional && pin.mounts.some((it) => writingVersion(pin, it, view)),
  );
  return pins.filter((pin) => {
    const current = live.filter(({ source }) => source === pin.source);
    if (pin.serviceName === name || current.some(({ nodeId }) => nodeId === pin.nodeId)) return true;
    const copy = pins.filter(({ source, nodeId }) => source === pin.source && nodeId === pin.nodeId);
    return !(copy.some(hasDatabase) ? current.some(hasDatabase) : current.length > 0);
  });
}
