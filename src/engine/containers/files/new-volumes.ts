/**
 * Finds or creates the volumes of a new container. `planMounts` is synchronous and cannot wait for a volume plugin, so
 * a dry run first collects the requests, and the plugins' volumes are obtained in advance.
 */
import { invalid, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { driverOf, type Volume } from "../../store/volume-record.ts";
import type { VolumeRequest } from "../../store/volumes.ts";
import { type MountHost, plannedVolume } from "./mounts.ts";

/**
 * Returns the function to use as `MountHost.volume`. `rehearse` must call `planMounts` with the given stand-ins, which
 * have no side effects. `onAnonymous` is called for each anonymous volume that is created.
 */
export async function volumeProvider(
  ctx: EngineContext,
  rehearse: (host: Pick<MountHost, "volume" | "provide" | "isEmpty">) => void,
  onAnonymous: (name: string) => void,
): Promise<MountHost["volume"]> {
  const announce = (request: VolumeRequest, { volume, made }: { volume: Volume; made: boolean }) => {
    if (!made) return volume;
    ctx.events.emit({ type: "volume", action: "create", id: volume.name, attributes: { driver: driverOf(volume) } });
    if (request.name === "") onAnonymous(volume.name);
    return volume;
  };
  const requests: VolumeRequest[] = [];
  const collect = (request: VolumeRequest) => {
    requests.push(request);
    return plannedVolume(request);
  };
  rehearse({ volume: collect, provide: () => {}, isEmpty: () => false });
  const provided = new Map<string, Volume[]>();
  const keyOf = ({ name, driver, options }: VolumeRequest) => JSON.stringify([name, driver, options]);
  for (const request of requests.filter((candidate) => ctx.plugins.volumes.mayHave(candidate))) {
    const found = await ctx.plugins.volumes.provide(request).catch((error) => {
      // The CLI would mistake a 404 for a missing image.
      throw error instanceof SkeinError && error.code === "notFound" ? invalid(error.message) : error;
    });
    if (found) provided.set(keyOf(request), [...(provided.get(keyOf(request)) ?? []), announce(request, found)]);
  }
  return (request) => provided.get(keyOf(request))?.shift() ?? announce(request, ctx.volumes.create(request));
}
