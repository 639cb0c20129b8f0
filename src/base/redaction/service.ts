/**
 * A service without the values that may be secret, for the console's lesser roles and the plan of a deploy. Only the
 * listed fields are kept, so a new field is hidden. Pure.
 */
import { isObject, valueAt, withValue } from "../collections/object.ts";
import { isPublicOption, keepFields, redact, type RedactionRule } from "./allow-list.ts";

const HIDDEN = "…";
export const hideText = () => HIDDEN;
/**
 * Returns the "NAME=" of an environment variable. An entry without "=" gives "", because it may be the end of a
 * password that was split by mistake.
 */
const variableName = (entry: unknown): string => /^[\w.-]+=/.exec(String(entry))?.[0] ?? "";

/** Keeps the names of labels or options, and the values that Skein itself reads. */
export function redactOptions(map: unknown): unknown {
  if (!isObject(map)) return HIDDEN;
  return Object.fromEntries(
    Object.entries(map).map(([key, value]) => [
      // A list entry that was mistyped as "name: value" becomes a key that contains the value, so keys are cut too.
      key.replace(/[\s:=].*/s, HIDDEN),
      isPublicOption(key, String(value)) ? value : HIDDEN,
    ]),
  );
}

const driver = { Name: true, Options: redactOptions } as const;
const attachment = { Target: true, Aliases: true, DriverOpts: redactOptions } as const;

const containerSpec: RedactionRule = {
  ...keepFields("Image Hostname Dir User Groups Init TTY OpenStdin ReadOnly StopSignal StopGracePeriod Isolation"),
  ...keepFields("Hosts DNSConfig Secrets Configs CapabilityAdd CapabilityDrop Ulimits OomScoreAdj"),
  Command: hideText,
  Args: hideText,
  Env: (entry) => variableName(entry) + HIDDEN,
  Labels: redactOptions,
  Sysctls: redactOptions,
  Privileges: { ...keepFields("AppArmor NoNewPrivileges"), Seccomp: { Mode: true } },
  Healthcheck: {
    ...keepFields("Interval Timeout Retries StartPeriod StartInterval"),
    Test: (word) => (["NONE", "CMD", "CMD-SHELL"].includes(String(word)) ? word : HIDDEN),
  },
  Mounts: {
    ...keepFields("Type Source Target ReadOnly Consistency BindOptions"),
    TmpfsOptions: keepFields("SizeBytes Mode"),
    VolumeOptions: { NoCopy: true, Subpath: true, Labels: redactOptions, DriverConfig: driver },
  },
};

const serviceSpec: RedactionRule = {
  ...keepFields("Name Mode UpdateConfig RollbackConfig EndpointSpec"),
  Labels: redactOptions,
  Networks: attachment,
  TaskTemplate: {
    ...keepFields("Resources RestartPolicy Placement ForceUpdate Runtime"),
    ContainerSpec: containerSpec,
    Networks: attachment,
    LogDriver: driver,
  },
};

/** Marks each hidden value of the previous spec that differs from its counterpart in the current spec. */
function markChanges(visible: unknown, previous: unknown, current: unknown, key = ""): unknown {
  if (Array.isArray(visible) && Array.isArray(previous) && Array.isArray(current)) {
    const variables = key === "Env" ? new Map(current.map((entry) => [variableName(entry), entry])) : undefined;
    return visible.map((item, at) =>
      markChanges(item, previous[at], variables ? variables.get(variableName(item)) : current[at]),
    );
  }
  if (isObject(visible)) {
    return Object.fromEntries(
      Object.entries(visible).map(([name, item]) => [
        name,
        markChanges(item, valueAt(previous, [name]), valueAt(current, [name]), name),
      ]),
    );
  }
  const isHidden = typeof visible === "string" && visible !== previous;
  return isHidden && current !== undefined && current !== previous ? `${visible} (another value)` : visible;
}

/** Redacts a service, and marks the hidden values that a rollback would change. */
export function redactService(service: unknown): unknown {
  const visible = redact(service, {
    ...keepFields("ID Version CreatedAt UpdatedAt Endpoint UpdateStatus ServiceStatus JobStatus"),
    Spec: serviceSpec,
  });
  const previous = valueAt(service, ["PreviousSpec"]);
  const marked = markChanges(redact(previous, serviceSpec), previous, valueAt(service, ["Spec"]));
  return withValue(visible, ["PreviousSpec"], marked);
}
