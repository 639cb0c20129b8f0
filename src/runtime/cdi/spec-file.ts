/** Parses and validates a CDI spec file, by version 1.1.0 of the specification. */
import * as z from "zod";
import { isObject } from "../../base/collections/object.ts";
import { cdiKindPattern, cdiNamePattern } from "../../base/device-name.ts";
import { invalid } from "../../base/errors.ts";

/** The supported versions of the specification, oldest first. */
const versions = ["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0"];

/**
 * The schema of an object. Unknown fields are errors. As in the Go library that vendors test with, keys ignore case and
 * null means absent.
 */
function struct<Shape extends z.ZodRawShape>(shape: Shape) {
  const spellings = new Map(Object.keys(shape).map((key) => [key.toLowerCase(), key]));
  const respell = (value: unknown) =>
    isObject(value)
      ? Object.fromEntries(
          Object.entries(value).flatMap(([key, entry]) =>
            entry === null ? [] : [[spellings.get(key.toLowerCase()) ?? key, entry]],
          ),
        )
      : value;
  return z.preprocess(respell, z.strictObject(shape));
}

/**
 * An unsigned integer. The YAML parser returns it as a string, in which a leading zero means octal, as in file modes.
 */
const uint = z.preprocess(
  (value) => (typeof value === "string" && value !== "" ? Number(value.replace(/^0(?=\d)/, "0o")) : value),
  z.number().int().min(0).max(0xffff_ffff),
);
const text = z.string().min(1);
const listOf = <T extends z.ZodType>(item: T) => z.array(item).default([]);
const env = listOf(z.string().regex(/^[^=]+=/, "must be NAME=VALUE"));
const annotations = z.record(z.string(), z.string()).default({});

const edits = struct({
  env,
  deviceNodes: listOf(
    struct({
      path: text,
      hostPath: z.string().default(""),
      type: z.enum(["", "b", "c", "u", "p"]).default(""),
      major: uint.default(0),
      minor: uint.default(0),
      fileMode: uint.optional(),
      permissions: z
        .string()
        .regex(/^(?:[rwm]*|none)$/, "must consist of r, w and m, or be none")
        .default(""),
      uid: uint.optional(),
      gid: uint.optional(),
    }),
  ),
  mounts: listOf(
    struct({ hostPath: text, containerPath: text, type: z.string().default(""), options: listOf(z.string()) }),
  ),
  hooks: listOf(
    struct({
      hookName: z.enum(["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"]),
      path: z.string().startsWith("/", "must be an absolute path"),
      args: listOf(z.string()),
      env,
      timeout: uint.refine((seconds) => seconds > 0, "must be greater than zero").optional(),
    }),
  ),
  additionalGids: listOf(uint),
  // These two edits are not supported. They are refused only when a container requests such a device, so that the
  // file's other devices stay usable.
  intelRdt: z.record(z.string(), z.unknown()).optional(),
  netDevices: listOf(z.unknown()),
});

const specFile = struct({
  cdiVersion: z.string(),
  kind: z.string().regex(cdiKindPattern, "must be VENDOR/CLASS"),
  annotations,
  devices: z
    .array(
      struct({ name: z.string().regex(cdiNamePattern, "not a valid device name"), annotations, containerEdits: edits }),
    )
    .min(1, "must list at least one device"),
  containerEdits: edits.optional(),
});

export type CdiEdits = z.infer<typeof edits>;
export type CdiSpec = z.infer<typeof specFile>;

/** The oldest version of the specification that has all the features that a spec uses. */
function requiredVersion({ annotations, containerEdits, devices, kind }: CdiSpec): string {
  const all = [containerEdits ?? [], devices.map((device) => device.containerEdits)].flat();
  const isAnnotated = [annotations, ...devices.map((device) => device.annotations)].some(
    (annotationMap) => Object.keys(annotationMap).length > 0,
  );
  const uses: [string, boolean][] = [
    ["1.1.0", all.some(({ netDevices }) => netDevices.length > 0)],
    ["0.7.0", all.some(({ additionalGids, intelRdt }) => additionalGids.length > 0 || intelRdt !== undefined)],
    ["0.6.0", isAnnotated || /\/.*\./.test(kind)],
    ["0.5.0", devices.some(({ name }) => /^\d/.test(name))],
    ["0.5.0", all.some(({ deviceNodes }) => deviceNodes.some(({ hostPath }) => hostPath !== ""))],
    ["0.4.0", all.some(({ mounts }) => mounts.some(({ type }) => type !== ""))],
  ];
  return uses.find(([, isUsed]) => isUsed)?.[0] ?? "0.3.0";
}

export async function parseCdiSpec(content: string, format: "json" | "yaml"): Promise<CdiSpec> {
  const document: unknown =
    format === "json"
      ? JSON.parse(content)
      : (await import("yaml")).parse(content, {
          schema: "failsafe",
          customTags: ["null"],
          merge: true,
          logLevel: "error",
        });
  const version = isObject(document) ? document.cdiVersion : undefined;
  const index = typeof version === "string" ? versions.indexOf(version.replace(/^v/, "")) : -1;
  // Checked first: a newer version is the likely reason for an unknown field.
  if (index < 0) {
    throw invalid(
      `cdiVersion ${JSON.stringify(version ?? "")} is not supported: must be ${versions[0]} to ${versions.at(-1)}`,
    );
  }
  const { data: spec, error } = specFile.safeParse(document);
  if (!spec) throw invalid(`${error.issues[0]?.path.join(".") || "spec"}: ${error.issues[0]?.message}`);
  const required = requiredVersion(spec);
  if (index < versions.indexOf(required)) throw invalid(`the spec version must be at least v${required}`);
  const names = new Set<string>();
  for (const { name, containerEdits } of spec.devices) {
    if (names.has(name)) throw invalid(`device ${name} is listed twice`);
    names.add(name);
    const isEmpty = Object.values(containerEdits).every((edit) => Array.isArray(edit) && edit.length === 0);
    if (isEmpty) throw invalid(`device ${name} has no edits`);
  }
  return spec;
}
