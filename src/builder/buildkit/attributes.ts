/** Converts the attributes of the `dockerfile.v0` frontend to builder options. Pure. */
import { invalid, notImplemented } from "../../base/errors.ts";
import { csv } from "../plan/mounts.ts";
import type { BuildLimits, Provenance } from "../types.ts";

export type FrontendAttributes = Readonly<Record<string, string>>;

/** Attributes whose names begin with `prefix`, without it. */
export function attributesWithPrefix(attributes: FrontendAttributes, prefix: string): Map<string, string> {
  return new Map(
    Object.entries(attributes).flatMap(([name, value]) =>
      name.startsWith(prefix) ? [[name.slice(prefix.length), value] as const] : [],
    ),
  );
}

const listOf = (text = ""): string[] => text.split(",").filter(Boolean);

/** Returns the parts of a build request that do not need a session. */
export function frontendOptions(attributes: FrontendAttributes) {
  refuse(attributes);
  const noCache = attributes["no-cache"];
  const provenance = provenanceIn(attributes);
  return {
    target: attributes.target ?? "",
    buildArgs: new Map([...builtinsIn(attributes), ...attributesWithPrefix(attributes, "build-arg:")]),
    labels: Object.fromEntries(attributesWithPrefix(attributes, "label:")),
    platforms: [...new Set(listOf(attributes.platform))],
    noCache: noCache === undefined ? false : noCache === "" ? true : listOf(noCache),
    pull: attributes["image-resolve-mode"] === "pull",
    network: attributes["force-network-mode"] ?? "",
    extraHosts: listOf(attributes["add-hosts"]).map((entry) => entry.replace("=", ":")),
    limits: limitsOf(attributes),
    ...(provenance && { provenance }),
  };
}

/** Attributes that are aliases of built-in build arguments. */
const builtinsIn = (attributes: FrontendAttributes): [string, string][] =>
  Object.entries({ hostname: "BUILDKIT_SANDBOX_HOSTNAME", "multi-platform": "BUILDKIT_MULTI_PLATFORM" }).flatMap(
    ([attribute, name]) => (attributes[attribute] ? [[name, attributes[attribute]]] : []),
  );

function refuse(attributes: FrontendAttributes): void {
  if (attributes.contextsubdir) throw notImplemented("contextsubdir");
  const known = ["provenance", "sbom"];
  for (const [name, text] of attestations(attributes)) {
    if (!known.includes(name)) throw invalid(`unknown attestation type ${JSON.stringify(name)}`);
    if (name === "sbom" && !isOff(text)) throw notImplemented("attestations of type sbom");
  }
}

/** Returns the options of each attestation type, from flags or build arguments. */
const attestations = (attributes: FrontendAttributes): Map<string, string> =>
  new Map(
    [
      ...attributesWithPrefix(attributes, "build-arg:BUILDKIT_ATTEST_"),
      ...attributesWithPrefix(attributes, "attest:"),
    ].map(([name, text]) => [name.toLowerCase(), text] as const),
  );

const isOff = (text: string): boolean => csv(text).some((field) => /^disabled=(?:1|t|true)$/i.test(field));

/** Attributes that provenance omits, because they describe the build host or duplicate other information. */
const hostSpecific =
  /^(?:cgroup-parent|image-resolve-mode|platform|cache-imports|context|contextkey|filename|attest:.*)$/;

function provenanceIn(attributes: FrontendAttributes): Provenance | undefined {
  const text = attestations(attributes).get("provenance");
  if (text === undefined || isOff(text)) return undefined;
  const said = new Map(
    csv(text).map((field) => [field.split("=", 1)[0] ?? "", field.replace(/^[^=]*=?/, "")] as const),
  );
  // buildx requests inline-only provenance by default. It is meant for image stores that retain attestations at no
  // cost, which Skein's does not, so none is created.
  if (isTrueAttribute(said.get("inline-only"))) return undefined;
  const mode = said.get("mode") ?? "max";
  if (mode !== "min" && mode !== "max" && mode !== "full") throw invalid(`invalid mode ${JSON.stringify(mode)}`);
  const version = said.get("version") ?? "v0.2";
  if (version !== "v0.2" && version !== "v1") throw invalid(`invalid provenance SLSA version: ${version}`);
  const others = ["type", "mode", "version", "builder-id", "reproducible", "inline-only", "disabled", "filename"];
  for (const name of said.keys()) {
    if (name !== "" && !others.includes(name)) throw notImplemented(`${name} of provenance attestations`);
  }
  const args = Object.entries(attributes).filter(([name]) => !hostSpecific.test(name) && !name.startsWith("vcs:"));
  return {
    mode: mode === "min" ? "min" : "max",
    version,
    builder: said.get("builder-id") ?? "",
    reproducible: isTrueAttribute(said.get("reproducible")),
    arguments: Object.fromEntries(args),
    vcs: Object.fromEntries(attributesWithPrefix(attributes, "vcs:")),
  };
}

export const isTrueAttribute = (text = ""): boolean => /^(?:1|t|true)$/i.test(text);

const numericLimits = {
  memory: "memory",
  memswap: "memorySwap",
  cpushares: "cpuShares",
  cpuperiod: "cpuPeriod",
  cpuquota: "cpuQuota",
} as const satisfies Record<string, keyof BuildLimits>;

function limitsOf(attributes: FrontendAttributes): BuildLimits {
  const { "shm-size": shm, "cgroup-parent": cgroupParent } = attributes;
  const shmSize = Number(shm ?? 0);
  if (!Number.isSafeInteger(shmSize)) throw invalid(`failed to parse shm size: ${shm}`);
  const ulimits = listOf(attributes.ulimit).map((entry) => {
    const [, name, soft, hard = soft] = /^(\w+)=(-?\d+)(?::(-?\d+))?$/.exec(entry) ?? [];
    if (name === undefined) throw invalid(`failed to parse ulimit: ${entry}`);
    return { name, soft: Number(soft), hard: Number(hard) };
  });
  const numbers = Object.entries(numericLimits).flatMap(([attribute, name]) => {
    const text = attributes[attribute];
    if (!text) return [];
    const isValid = /^[1-9]\d{0,14}$/.test(text) || (name === "memorySwap" && text === "-1");
    if (!isValid) throw invalid(`invalid ${attribute} value: ${text}`);
    return [[name, Number(text)] as const];
  });
  const { cpusetcpus: cpusetCpus, cpusetmems: cpusetMems } = attributes;
  return {
    ...Object.fromEntries(numbers),
    ...(cpusetCpus && { cpusetCpus }),
    ...(cpusetMems && { cpusetMems }),
    ...(shmSize > 0 && { shmSize }),
    ...(cgroupParent && { cgroupParent }),
    ...(ulimits.length > 0 && { ulimits }),
  };
}
