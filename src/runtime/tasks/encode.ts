/** Encodes the `Any` fields of containerd's API: OCI documents as JSON, and runc options as protobuf. */
import { create, toBinary } from "@bufbuild/protobuf";
import type { Any } from "@bufbuild/protobuf/wkt";
import { OptionsSchema } from "#proto/containerd/runc/v1/options_pb.js";
import type { CgroupDriver } from "../cgroups.ts";
import type { OciProcess, OciResources, OciSpec } from "../spec/oci.ts";

export interface PlainAny {
  typeUrl: string;
  value: Uint8Array;
}

const oci = (name: string, value: object): PlainAny => ({
  typeUrl: `types.containerd.io/opencontainers/runtime-spec/1/${name}`,
  value: Buffer.from(withInfinity(JSON.stringify(value))),
});

/** RLIM_INFINITY does not fit in a double, so the largest safe integer represents it until serialization. */
const withInfinity = (json: string): string =>
  json.replace(/"(soft|hard)":9007199254740991\b/g, '"$1":18446744073709551615');

export const specAny = (spec: OciSpec | Partial<OciSpec>): PlainAny => oci("Spec", spec);
export const processAny = (process: OciProcess): PlainAny => oci("Process", process);
export const resourcesAny = (resources: OciResources): PlainAny => oci("LinuxResources", resources);

/** The spec of a container that was started at least once. */
export function readRecord(spec: Any | undefined): OciSpec | undefined {
  if (!spec) return undefined;
  const json = Buffer.from(spec.value)
    .toString("utf8")
    .replace(/:18446744073709551615\b/g, ":9007199254740991");
  const parsed = JSON.parse(json) as Partial<OciSpec>;
  return parsed.process && parsed.linux ? (parsed as OciSpec) : undefined;
}

const optionsOf = new Map<string, PlainAny>();

/** Selects the OCI runtime binary. Its state goes below `root`, so that engines on one machine do not collide. */
export function runcOptions(root: string, binaryName: string, driver: CgroupDriver): PlainAny {
  const key = `${root} ${binaryName} ${driver}`;
  let options = optionsOf.get(key);
  if (!options) {
    const value = toBinary(
      OptionsSchema,
      create(OptionsSchema, { root, binaryName, systemdCgroup: driver === "systemd" }),
    );
    options = { typeUrl: OptionsSchema.typeName, value };
    optionsOf.set(key, options);
  }
  return options;
}
