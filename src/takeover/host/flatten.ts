/**
 * Copies the files of an image that Docker cannot save, as a single layer. Both functions return the new image's ID.
 */
import { anything, dict, optional, str, struct } from "../../base/go-json.ts";
import type { ImageConfig, ImageStore } from "../../runtime/types.ts";
import { type EngineClient, ignoreMissing } from "../engines/client.ts";
import { TEMPORARY_PREFIX } from "../inventory.ts";

const COMMENT = "flattened by skein takeover, because Docker could not save it";
const containerDocument = struct({
  Config: dict(anything),
  ImageManifestDescriptor: struct({ platform: optional(struct({ os: str, architecture: str, variant: str })) }),
});
const imageSettings = [
  "User",
  "Env",
  "Entrypoint",
  "Cmd",
  "WorkingDir",
  "Labels",
  "ExposedPorts",
  "Volumes",
  "StopSignal",
  "Healthcheck",
  "Shell",
];

/**
 * Creates an image from a container's files, such as when its image was removed by force. `keys` names the settings of
 * the container that the new image gets.
 */
export async function flattenContainer(
  docker: EngineClient,
  ref: string,
  store: ImageStore,
  keys: readonly string[] = [],
): Promise<string> {
  const { Config, ImageManifestDescriptor } = await docker.get(`/containers/${ref}/json`, containerDocument);
  const config: ImageConfig = Object.fromEntries(Object.entries(Config).filter(([key]) => keys.includes(key)));
  const { platform } = ImageManifestDescriptor;
  return await store.importTar(await docker.send("GET", `/containers/${ref}/export`), {
    config,
    comment: COMMENT,
    ...(platform && { platform }),
  });
}

/**
 * Copies an image through a temporary container. Docker has no archive of a layer that its containerd had already
 * unpacked from another archive (moby 49473), and does not show such an image's settings. A container that never runs
 * has both the image's files and its settings.
 */
export async function flattenImage(docker: EngineClient, id: string, store: ImageStore): Promise<string> {
  const name = `${TEMPORARY_PREFIX}export`;
  const remove = () => docker.call("DELETE", `/containers/${name}?v=1`).catch(ignoreMissing);
  const create = (Cmd?: string[]) => docker.call("POST", `/containers/create?name=${name}`, { Image: id, Cmd });
  await remove();
  // Docker refuses to create a container without a command. If the image has none, pass a dummy and do not copy it.
  const keys = await create().then(
    () => imageSettings,
    () => create(["true"]).then(() => imageSettings.filter((key) => key !== "Cmd")),
  );
  return await flattenContainer(docker, name, store, keys).finally(remove);
}
