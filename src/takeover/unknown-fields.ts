/**
 * Finds what a newer Docker knows and Skein does not. The inventory and the comparison both drop such fields when they
 * decode a document, so neither would notice their loss.
 */
import { MAX_API } from "../api/http/version.ts";
import { isObject } from "../base/collections/object.ts";
import { anything, type Decoder, isZeroValue, list, str, struct } from "../base/go-json.ts";
import { compareVersions } from "../base/process/programs.ts";
import { pluginDocument } from "../engine/plugins/config.ts";
import { containerConfig } from "../engine/request-schemas.ts";
import type { EngineClient } from "./engines/client.ts";
import {
  type Inventory,
  type InventoryImage,
  imageLabel,
  inspectedContainer,
  inspectedNetwork,
  inspectedVolume,
  workloadLabel,
} from "./inventory.ts";
import { confirm, unknownField } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

interface DocumentKind {
  readonly decode: Decoder<unknown>;
  /** The fields of Docker 20.10 to 29.10 that are not decoded, because they hold no choice of the user's. */
  readonly derived: RegExp;
}

/** Takes the space-separated names of fields by the pattern of their parent's path. */
const pathsIn = (fields: Readonly<Record<string, string>>): RegExp =>
  new RegExp(
    Object.entries(fields)
      .map(([parent, names]) => `^${parent && `${parent}\\.`}(${names.trim().split(/\s+/).join("|")})$`)
      .join("|"),
  );

const assigned = "EndpointID Gateway IPPrefixLen IPv6Gateway GlobalIPv6Address GlobalIPv6PrefixLen";

const kinds = {
  container: {
    decode: inspectedContainer,
    derived: pathsIn({
      "": `ResolvConfPath HostnamePath HostsPath LogPath Driver Platform MountLabel ProcessLabel AppArmorProfile ExecIDs
        Storage ImageManifestDescriptor`,
      State: "Restarting Dead Pid Health",
      GraphDriver: "Name",
      Mounts: "Driver",
      NetworkSettings: `${assigned} SandboxID SandboxKey Ports Bridge HairpinMode IPAddress MacAddress
        LinkLocalIPv6Address LinkLocalIPv6PrefixLen SecondaryIPAddresses SecondaryIPv6Addresses`,
      "NetworkSettings\\.Networks\\..+": `${assigned} NetworkID DNSNames`,
    }),
  },
  network: { decode: inspectedNetwork, derived: pathsIn({ "": "Containers Peers Services Status" }) },
  volume: { decode: inspectedVolume, derived: pathsIn({ "": "Mountpoint Scope UsageData" }) },
  // An image is copied byte for byte, so a field matters only if it would change the image's containers.
  image: {
    decode: struct({ Config: containerConfig }),
    derived: pathsIn({
      "": `Id RepoTags RepoDigests Parent Comment Created Container ContainerConfig DockerVersion Author Architecture
        Variant Os OsVersion Size VirtualSize GraphDriver RootFS Metadata Descriptor Manifests Identity`,
    }),
  },
  plugin: { decode: pluginDocument, derived: /^$/ },
} satisfies Record<string, DocumentKind>;

/** The paths of the fields that have a value in `given` and are missing in `decoded`. */
function* droppedFields(given: unknown, decoded: unknown, path: string): Iterable<string> {
  if (Array.isArray(given) && Array.isArray(decoded)) {
    for (const [index, value] of given.entries()) yield* droppedFields(value, decoded[index], path);
  } else if (isObject(given) && isObject(decoded)) {
    for (const [key, value] of Object.entries(given)) {
      const below = path === "" ? key : `${path}.${key}`;
      if (Object.hasOwn(decoded, key)) yield* droppedFields(value, decoded[key], below);
      else if (!isZeroValue(value)) yield below;
    }
  }
}

export async function unknownFieldFindings(
  client: Pick<EngineClient, "get" | "find">,
  { containers, tasks, networks, volumes }: Inventory,
  images: readonly InventoryImage[],
): Promise<TakeoverFinding[]> {
  const findings: TakeoverFinding[] = [];
  const { ApiVersion } = await client.get("/version", struct({ ApiVersion: str }));
  if (compareVersions(ApiVersion, MAX_API) > 0) {
    const problem = `its API ${ApiVersion} is newer than Skein's ${MAX_API}, so it may have features that this check cannot see`;
    findings.push(confirm("Docker", problem, "upgrade Skein"));
  }
  const examine = (object: string, { decode, derived }: DocumentKind, document: unknown) => {
    for (const path of droppedFields(document, decode(document, ""), ""))
      if (!derived.test(path)) findings.push(unknownField(object, path));
  };
  for (const container of [...containers, ...tasks])
    examine(workloadLabel(container), kinds.container, await client.find(`/containers/${container.Id}/json`, anything));
  for (const { Id, Name } of networks)
    examine(`network ${Name}`, kinds.network, await client.find(`/networks/${Id}`, anything));
  for (const image of images)
    examine(`image ${imageLabel(image)}`, kinds.image, await client.find(`/images/${image.Id}/json`, anything));
  const moved = new Set(volumes.map(({ Name }) => Name));
  for (const document of (await client.get("/volumes", struct({ Volumes: list(anything) }))).Volumes) {
    const { Name } = inspectedVolume(document, "");
    if (moved.has(Name)) examine(`volume ${Name}`, kinds.volume, document);
  }
  for (const document of await client.get("/plugins", list(anything)))
    examine(`plugin ${pluginDocument(document, "").Name}`, kinds.plugin, document);
  return findings;
}
