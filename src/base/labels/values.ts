/** Parses the values of labels. A node may get an invalid one from a Docker manager, and then uses the default. */
import { isCdiDevice, isDevicePath } from "../device-name.ts";
import { MAX_PORT } from "../net/host-port.ts";
import { parseDuration } from "../time/duration.ts";
import {
  findLabel,
  type KnownLabel,
  knownLabels,
  type LabelDefinition,
  type LabelName,
  labelGroup,
  labelTable,
} from "./table.ts";
import { parseCron, parseStoredCron } from "../time/cron.ts";

export type Labels = Readonly<Record<string, string>>;

export interface SharedDevice {
  /** A path on the host, or a CDI name. */
  readonly name: string;
  /** For a path: the path in the container, and the access. Empty for the default. */
  readonly target: string;
  readonly permissions: string;
}

/** Parses a device in the syntax of `docker run --device`. */
function parseDevice(text: string): SharedDevice | undefined {
  if (isCdiDevice(text)) return { name: text, target: "", permissions: "" };
  const [, name = "", target = "", permissions = ""] = /^([^:]+)(?::(\/[^:]+))?(?::([rwm]{1,3}))?$/.exec(text) ?? [];
  return isDevicePath(name) ? { name, target, permissions } : undefined;
}

/** Parses a comma-separated list of devices. Returns undefined if any entry is invalid. */
export function parseDevices(value: string): SharedDevice[] | undefined {
  const devices = value === "" ? [] : value.split(",").map((entry) => parseDevice(entry.trim()));
  return devices.every((device) => device !== undefined) ? devices : undefined;
}

/** Parses a list of services: `db` is in the same stack, `other/db` in another stack, and `/db` in none. */
function parseServices(value: string) {
  const entries = value.trim() === "" ? [] : value.split(",");
  const matches = entries.map((entry) => /^(?:([\w-]*)\/)?([a-zA-Z0-9][\w-]*)$/.exec(entry.trim()));
  return matches.every((match) => match !== null)
    ? matches.map(([, stack, name = ""]) => ({ stack, name }))
    : undefined;
}

/** Parses a list of ports and ranges, such as `80,8000-8005`. */
function parsePorts(value: string) {
  const ranges = value.split(",").map((entry) => {
    const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(entry.trim()) ?? [];
    return { first: Number(first), last: Number(last) };
  });
  return ranges.every(({ first, last }) => first <= last && last <= MAX_PORT) ? ranges : undefined;
}

/** Timers overflow at 2^31 ms. */
const MAX_DURATION_MS = 24 * 24 * 3_600_000;

function parseMs(value: string): number | undefined {
  const ms = parseDuration(value);
  return ms !== undefined && ms <= MAX_DURATION_MS ? ms : undefined;
}

const parseNodeId = (value: string) => (/^[a-z0-9]{25}$/.test(value) ? value : undefined);

const parseName = (value: string) => (/^[a-zA-Z0-9][\w.-]*$/.test(value) ? value : undefined);
const parseSecretName = (value: string) => (/^[a-zA-Z0-9][\w.-]{0,63}$/.test(value) ? value : undefined);

function parseImageRecord(value: string) {
  const [, id, time = ""] = /^([0-9a-f]{12}) (\d{4}-\S+Z)$/.exec(value) ?? [];
  const atMs = Date.parse(time);
  return id && !Number.isNaN(atMs) ? { id, atMs } : undefined;
}

const parseSchedule = (value: string) => (value === "manual" ? ("manual" as const) : parseCron(value));

/**
 * The parser for each kind of value. Labels that can name a port override each other, so they are parsed as a set, in
 * `net/publish-labels.ts` and `policy/labels.ts`.
 */
const parsers = {
  duration: parseMs,
  schedule: parseSchedule,
  services: parseServices,
  devices: parseDevices,
  ports: parsePorts,
  node: parseNodeId,
  name: parseName,
  "image record": parseImageRecord,
  secret: parseSecretName,
};

const syntaxes: Record<LabelDefinition["value"] & string, string> = {
  duration: "a duration such as 30s or 5m, at most 576h",
  schedule:
    "manual, or a cron expression of five fields that matches some date, such as '0 3 * * *' or 'CRON_TZ=Europe/Berlin 30 2 * * MON-FRI'",
  "image record": "a short image ID and a time, such as '5d1c0e7a9b42 2026-01-31T12:00:00Z'",
  services: "service names separated by commas, such as db,migrate",
  devices: "a list of /dev/PATH[:PATH][:rwm] or VENDOR/CLASS=NAME, separated by commas",
  ports: "ports or ranges separated by commas, such as 80,8000-8005",
  node: "the full ID of a node",
  name: "the full name of a service or stack",
  domains: "domain names, separated by commas",
  secret: "the name of a secret",
  addresses: "IP addresses and subnets, separated by commas",
  callers: "none, or a list of callers such as api, monitoring/prometheus, monitoring/*, /name, container:name or *",
  destinations:
    "none, or a list of addresses, subnets, DNS names such as api.example.com or *.example.com, or internet",
};

export const syntaxOf = (value: LabelDefinition["value"]): string =>
  typeof value === "string" ? syntaxes[value] : (value.includes("true") ? value.toReversed() : value).join(" or ");

/** Undefined if the text is invalid. */
export function parseLabelValue({ value }: LabelDefinition, text: string): unknown {
  if (typeof value !== "string") return value.find((choice) => choice === text);
  return value in parsers ? parsers[value as keyof typeof parsers](text) : text;
}

function effectiveValue(definition: LabelDefinition, text: string | undefined): unknown {
  if (definition.value === "schedule" && text && text !== "manual") return parseStoredCron(text);
  const fallback = typeof definition.value === "string" ? (definition.default ?? "") : (definition.value[0] ?? "");
  return parseLabelValue(definition, text ?? fallback) ?? parseLabelValue(definition, fallback);
}

type ValueOf<Definition extends LabelDefinition> = Definition extends { value: infer Name extends keyof typeof parsers }
  ? Exclude<ReturnType<(typeof parsers)[Name]>, Definition extends { default: string } ? undefined : never>
  : Definition["value"][number];

/** Returns a label's parsed value, or its default if the label is missing or invalid. */
export const labelValue = <Name extends Exclude<LabelName, `${string}[${string}`>>(
  labels: Labels | undefined,
  name: Name,
) => effectiveValue(labelTable[name], labels?.[name]) as ValueOf<(typeof labelTable)[Name]>;

/**
 * Returns the definition that says how a change of the label takes effect. An unknown label under `skein.policy` or
 * `skein.publish` closes the service or its ports, so it is treated like the known labels of its group.
 */
const actsLike = (label: string): KnownLabel | undefined =>
  findLabel(label) ??
  knownLabels.find(({ name, restrictsAccess }) => restrictsAccess && labelGroup(name) === labelGroup(label));

const sorted = (labels: Labels, change: LabelDefinition["change"]) =>
  Object.entries(labels)
    .filter(([label]) => /^skein\./i.test(label) && actsLike(label)?.change === change)
    .sort(([a], [b]) => (a < b ? -1 : 1));

/** The service labels that reach running tasks without a restart. */
export const liveLabels = (labels: Labels = {}): Record<string, string> => Object.fromEntries(sorted(labels, "live"));

/** The labels that are set to something other than their default, with their parsed values. */
function nonDefault(entries: readonly (readonly [string, string])[]) {
  return entries.flatMap(([label, text]): { label: string; value: unknown; known?: KnownLabel }[] => {
    const known = findLabel(label);
    if (!known || known.name !== label) return [{ label, value: text }];
    const value = effectiveValue(known, text);
    return JSON.stringify(value) === JSON.stringify(effectiveValue(known, undefined)) ? [] : [{ label, value, known }];
  });
}

/** A fingerprint of the labels whose change replaces a service's tasks. */
export const taskLabelsKey = (labels: Labels = {}): string =>
  JSON.stringify(nonDefault(sorted(labels, "replaces tasks")).map(({ label, value }) => [label, value]));

/** The features that a node needs for these labels. */
export const labelRequirements = (labels: Labels = {}) =>
  nonDefault(Object.entries(labels).filter(([label]) => findLabel(label)?.feature)).flatMap(({ label, known }) =>
    known?.feature ? { feature: known.feature, reason: `label ${label} not supported` } : [],
  );

/** The features that this version advertises for its labels. */
export const labelFeatures: readonly string[] = knownLabels.flatMap(({ feature }) => feature ?? []);
