/**
 * Turns the spec of a service or node into a flat list of readable facts, and compares two such lists. A field without
 * a rule is listed by its path, so no difference is hidden. Pure.
 */
import { at, isObject } from "./edits.ts";
import { duration, exactBytes } from "./format.ts";
import { explainLabel } from "./label-help.ts";

export const factSections = [
  ...["General", "Skein options", "Ports", "Mounts", "Environment", "Secrets", "Configs", "Resources", "Health check"],
  ...[
    "Placement",
    "Networks",
    "Update policy",
    "Rollback policy",
    "Restart policy",
    "Labels",
    "Container labels",
    "Other",
  ],
] as const;
type Section = (typeof factSections)[number];

export interface Fact {
  readonly section: Section;
  readonly label: string;
  readonly value: string;
  /** An explanation of the value. */
  readonly note?: string;
}

/** Returns the present name of a network, secret or config, if it is known. */
export type ObjectNames = (id: string) => string | undefined;
type Rule = (value: unknown, nameOf: ObjectNames) => Fact[];

const items = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);
const text = (value: unknown): string => (typeof value === "object" ? JSON.stringify(value) : String(value ?? ""));
const isZero = (value: unknown) => !value || (Array.isArray(value) && value.length === 0);
const joined = (...parts: readonly unknown[]) => parts.filter(Boolean).join(", ");
const quoted = (word: unknown) => (/^[\w@%+=:,./-]+$/.test(text(word)) ? text(word) : JSON.stringify(word));
const words = (value: unknown) => items(value).map(quoted).join(" ");
const time = (value: unknown) => duration(Number(value) / 1e6);
const cpus = (value: unknown) => `${Number(value) / 1e9} ${value === 1e9 ? "CPU" : "CPUs"}`;
const size = (value: unknown) => exactBytes(Number(value));

/** Lists the fields of an object, other than the `known` ones, as `Name=value`. */
function otherFields(value: unknown, known: readonly string[] = []): string[] {
  return Object.entries(isObject(value) ? value : {}).flatMap(([key, item]) => {
    if (known.includes(key) || isZero(item)) return [];
    if (isObject(item)) return otherFields(item);
    return [item === true ? key : `${key}=${text(item)}`];
  });
}

/** Go's zero values mean "not set". */
const field =
  (section: Section, label: string, show: (value: unknown) => string = text): Rule =>
  (value) =>
    isZero(value) ? [] : [{ section, label, value: show(value) }];
/** For fields in which zero has a meaning. */
const counted =
  (section: Section, label: string, zero = "0"): Rule =>
  (value) => [{ section, label, value: value === 0 ? zero : text(value) }];
const each =
  (section: Section, describe: (item: unknown, nameOf: ObjectNames) => readonly [string, string]): Rule =>
  (value, nameOf) =>
    items(value).map((item) => {
      const [label, shown] = describe(item, nameOf);
      return { section, label, value: shown };
    });
const unless =
  (usual: string, label: string): Rule =>
  (value) =>
    isZero(value) || value === usual ? [] : [{ section: "Other", label, value: text(value) }];

const labels =
  (section: Section): Rule =>
  (value) =>
    Object.entries(isObject(value) ? value : {}).map(([label, item]) => {
      const note = section === "Labels" ? explainLabel(label, text(item)) : "";
      return note
        ? { section: "Skein options", label, value: text(item), note }
        : { section, label, value: text(item) };
    });

const variable = each("Environment", (item) => {
  const [name = "", value] = text(item).split(/=(.*)/s);
  return [name, value ?? "(not set)"];
});

const port = each("Ports", (item) => [
  `${at(item, "PublishedPort") || "automatic"}/${at(item, "Protocol") || "tcp"}`,
  joined(
    `to port ${at(item, "TargetPort")}`,
    at(item, "PublishMode") === "host" ? "on the task's node only" : "on every node",
    ...otherFields(item, ["PublishedPort", "Protocol", "TargetPort", "PublishMode"]),
  ),
]);

const mount = each("Mounts", (item) => [
  text(at(item, "Target")),
  joined(
    `${at(item, "Type") || "bind"} ${text(at(item, "Source"))}`.trim(),
    at(item, "ReadOnly") && "read-only",
    ...otherFields(item, ["Target", "Type", "Source", "ReadOnly"]).filter((one) => !one.startsWith(STACK_LABEL)),
  ),
]);
const STACK_LABEL = "com.docker.stack.namespace=";

/** The ID distinguishes the versions of a stack's object. The managers rename a version when it is superseded. */
const reference = (kind: "Secret" | "Config", directory: string) =>
  each(`${kind}s`, (item, nameOf) => {
    const [id, name] = [text(at(item, `${kind}ID`)), text(at(item, `${kind}Name`))];
    const [file, uid, gid, mode] = ["Name", "UID", "GID", "Mode"].map((key) => at(item, "File", key));
    const path = file === undefined ? "runtime" : text(file).startsWith("/") ? text(file) : directory + text(file);
    return [
      path,
      joined(
        `${nameOf(id) ?? name} (${id.slice(0, 8)})`,
        (nameOf(id) ?? name) !== name && "an earlier version",
        (Number(uid ?? 0) !== 0 || Number(gid ?? 0) !== 0) && `owner ${uid}:${gid}`,
        mode !== undefined && mode !== 0o444 && `mode ${Number(mode).toString(8).padStart(4, "0")}`,
      ),
    ];
  });

const network = each("Networks", (item, nameOf) => [
  nameOf(text(at(item, "Target"))) ?? text(at(item, "Target")),
  joined(
    isZero(at(item, "Aliases")) ? "attached" : `also as ${words(at(item, "Aliases"))}`,
    ...otherFields(item, ["Target", "Aliases"]),
  ),
]);

function healthTest(value: unknown): string {
  const [kind, ...rest] = items(value);
  return kind === "NONE"
    ? "disabled"
    : kind === "CMD-SHELL"
      ? `sh -c ${words(rest)}`
      : words(kind === "CMD" ? rest : value);
}

const policy = (path: string, section: Section): Record<string, Rule> => ({
  [`${path}.Parallelism`]: counted(section, "Tasks at a time", "all"),
  [`${path}.Order`]: field(section, "Order"),
  [`${path}.Delay`]: field(section, "Delay", time),
  [`${path}.Monitor`]: field(section, "Monitor for", time),
  [`${path}.FailureAction`]: field(section, "On failure"),
  [`${path}.MaxFailureRatio`]: field(section, "Tolerated failure ratio"),
});

const within = (path: string, rules: Readonly<Record<string, Rule>>) =>
  Object.fromEntries(Object.entries(rules).map(([key, rule]) => [`${path}.${key}`, rule]));

const rules = new Map<string, Rule>(
  Object.entries({
    ...within("TaskTemplate.ContainerSpec", {
      Image: field("General", "Image"),
      // Not in the Engine API: `useSpecs` adds it.
      PinnedImage: field("General", "Image source"),
      Command: field("General", "Entrypoint", words),
      Args: field("General", "Arguments", words),
      User: field("General", "User"),
      Dir: field("General", "Working directory"),
      Hostname: field("General", "Host name"),
      StopGracePeriod: (value) => [{ section: "General", label: "Stop grace period", value: time(value) }],
      Env: variable,
      Mounts: mount,
      Secrets: reference("Secret", "/run/secrets/"),
      Configs: reference("Config", "/"),
      Labels: labels("Container labels"),
      Isolation: unless("default", "Isolation"),
      "Healthcheck.Test": field("Health check", "Command", healthTest),
      "Healthcheck.Interval": field("Health check", "Interval", time),
      "Healthcheck.Timeout": field("Health check", "Timeout", time),
      "Healthcheck.Retries": field("Health check", "Retries"),
      "Healthcheck.StartPeriod": field("Health check", "Start period", time),
      "Healthcheck.StartInterval": field("Health check", "Start interval", time),
    }),
    ...within("TaskTemplate", {
      "Resources.Limits.NanoCPUs": field("Resources", "CPU limit", cpus),
      "Resources.Limits.MemoryBytes": field("Resources", "Memory limit", size),
      "Resources.Limits.Pids": field("Resources", "Process limit"),
      "Resources.Reservations.NanoCPUs": field("Resources", "CPU reserved", cpus),
      "Resources.Reservations.MemoryBytes": field("Resources", "Memory reserved", size),
      "Resources.Reservations.GenericResources": each("Resources", (item) => {
        const resource = at(item, "DiscreteResourceSpec") ?? at(item, "NamedResourceSpec");
        return [`${at(resource, "Kind")} reserved`, text(at(resource, "Value"))];
      }),
      "Placement.Constraints": each("Placement", (item) => ["Constraint", text(item)]),
      "Placement.Preferences": each("Placement", (item) => [
        "Spread over",
        text(at(item, "Spread", "SpreadDescriptor")),
      ]),
      "Placement.MaxReplicas": field("Placement", "Most tasks per node"),
      "Placement.Platforms": field("Placement", "Platforms", (value) =>
        joined(...items(value).map((item) => `${at(item, "OS") ?? ""}/${at(item, "Architecture") ?? ""}`)),
      ),
      "RestartPolicy.Condition": field("Restart policy", "Condition"),
      "RestartPolicy.Delay": (value) => [{ section: "Restart policy", label: "Delay", value: time(value) }],
      "RestartPolicy.MaxAttempts": field("Restart policy", "Most attempts"),
      "RestartPolicy.Window": field("Restart policy", "Window", time),
      Networks: network,
      ForceUpdate: field("Other", "Forced restarts"),
      Runtime: unless("container", "Runtime"),
    }),
    Name: field("General", "Name"),
    Role: field("General", "Role"),
    Availability: field("General", "Availability"),
    Labels: labels("Labels"),
    Networks: network,
    "Mode.Replicated.Replicas": counted("General", "Replicas"),
    "Mode.Global": () => [{ section: "General", label: "Mode", value: "global: a task on every node" }],
    "Mode.GlobalJob": () => [{ section: "General", label: "Mode", value: "global job" }],
    "Mode.ReplicatedJob": (value) => [
      { section: "General", label: "Mode", value: joined("replicated job", ...otherFields(value)) },
    ],
    "EndpointSpec.Ports": port,
    "EndpointSpec.Mode": unless("vip", "Endpoint mode"),
    ...policy("UpdateConfig", "Update policy"),
    ...policy("RollbackConfig", "Rollback policy"),
  } satisfies Record<string, Rule>),
);

const bySection = (a: Pick<Fact, "section">, b: Pick<Fact, "section">) =>
  factSections.indexOf(a.section) - factSections.indexOf(b.section);

export function factsOf(spec: unknown, nameOf: ObjectNames = () => undefined): Fact[] {
  const walk = (value: unknown, path: string): Fact[] => {
    if (value === undefined || value === null) return [];
    const rule = rules.get(path);
    if (rule) return rule(value, nameOf);
    if (isObject(value))
      return Object.entries(value).flatMap(([key, item]) => walk(item, path ? `${path}.${key}` : key));
    const isWords = Array.isArray(value) && value.every((item) => typeof item === "string");
    const label = path.replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, "");
    return isZero(value) ? [] : [{ section: "Other", label, value: isWords ? words(value) : text(value) }];
  };
  return walk(spec, "").sort(bySection);
}

export interface FactChange extends Pick<Fact, "section" | "label"> {
  /** Undefined if the fact is added. */
  readonly from: string | undefined;
  /** Undefined if the fact is removed. */
  readonly to: string | undefined;
}

export function changesBetween(before: unknown, after: unknown, nameOf?: ObjectNames): FactChange[] {
  const grouped = (spec: unknown) => Map.groupBy(factsOf(spec, nameOf), ({ section, label }) => `${section}/${label}`);
  const [old, now] = [grouped(before), grouped(after)];
  const missingFrom = (facts: readonly Fact[] = [], others: readonly Fact[] = []) => {
    const values = new Set(others.map(({ value }) => value));
    return facts.filter(({ value }) => !values.has(value));
  };
  return [...new Set([...old.keys(), ...now.keys()])]
    .flatMap((key) => {
      const [removed, added] = [missingFrom(old.get(key), now.get(key)), missingFrom(now.get(key), old.get(key))];
      return (removed.length > added.length ? removed : added).map(({ section, label }, index) => ({
        section,
        label,
        from: removed[index]?.value,
        to: added[index]?.value,
      }));
    })
    .sort(bySection);
}
