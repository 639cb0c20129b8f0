/**
 * What the roles below admin see of the engine's documents. Only the listed fields are sent, so a new field is hidden.
 * Names, paths, addresses and figures are listed; text that a program or a driver interprets is not. Pure.
 */
import { isObject, valueAt } from "../base/collections/object.ts";
import { withoutRpcPrefix } from "../base/errors.ts";
import { keepFields, redact, type RedactionRule } from "../base/redaction/allow-list.ts";
import { quotedOutput } from "../base/redaction/container-output.ts";
import { redactToErrorCodes } from "../base/redaction/error-codes.ts";
import { hideText, redactOptions } from "../base/redaction/service.ts";
import { type ConsoleUser, hasRole } from "./roles.ts";

export const redactContainers = (containers: unknown): unknown =>
  redact(containers, {
    ...keepFields("Id Names Image ImageID Created State Status Ports"),
    Command: hideText,
    Labels: redactOptions,
  });

const changedAttributes = "image replicas updatestate role availability state leader desired".split(" ");
const eventAttributes: RedactionRule = {
  ...keepFields("name by from change changed service task node error warning exitCode previous slot move to volumes"),
  ...keepFields("tick count driver type reclaimed peer network encryption direction mtu expected mended total"),
  ...keepFields(changedAttributes.map((name) => `${name}.old ${name}.new`).join(" ")),
  command: hideText,
};

export function redactEvent(event: unknown): unknown {
  // The engine copies a container's labels, whatever their names, into its events. "terminal" is the console's own.
  const hasLabels = valueAt(event, ["type"]) === "container" && valueAt(event, ["action"]) !== "terminal";
  return redact(event, {
    ...keepFields("at type id"),
    action: (action) => String(action).replace(/:.*/s, ""),
    attributes: hasLabels ? keepFields("name image exitCode") : eventAttributes,
  });
}

/**
 * Patterns for the start of an error from a runtime, a driver, a template or a validation. The rest of such a message
 * may quote any part of a spec.
 */
const specErrors = [
  "starting container failed",
  "OCI runtime(?: \\w+ failed)?",
  "exec(?=: )",
  "failed to (?:mount local|populate|create) volume",
  "VolumeDriver\\.\\w+",
  "(?:logging driver|log opt)(?=[: ])",
  "(?:logger|strconv\\.\\w+)(?=: )",
  "unknown value|unsupported scheme|syslog-address|refuses sysctl|network volume address",
  "expanding(?= )",
  "template(?=: )",
  "invalid [a-z]+",
];
const specError = new RegExp(`\\b(${specErrors.join("|")})(.+)`, "s");

/** Reduces the part of a message that may repeat a spec to the known errors that it names. */
function redactMessage(message: string, readsLogs: boolean): string {
  const reduce = (text: string) => text.replace(specError, (_, start, rest) => `${start}: ${redactToErrorCodes(rest)}`);
  const output = quotedOutput.exec(message);
  if (!output) return reduce(message);
  const reason = reduce(message.slice(0, output.index));
  if (!readsLogs) return `${reason}${output[1]}: hidden from viewers`;
  // A health check that could not be started has the runtime's error as its output.
  return reason + (output[1] === "health check failed" ? reduce(output[0]) : output[0]);
}

/** The fields that quote errors. Labels may have the same names, but their text belongs to the user. */
const errorFields = new Set([
  "error",
  "startError",
  "why",
  "message",
  "reason",
  "detail",
  "warning",
  "refused",
  "lost",
]);

/** Returns the `JSON.stringify` replacer for every response, error and live update that is sent to this user. */
export function replacerFor(user: ConsoleUser | undefined) {
  const userMaps = new WeakSet<object>();
  const hideValue = user && !hasRole(user, "admin") ? hiderFor(user) : undefined;
  return function (this: object, key: string, given: unknown): unknown {
    if (isObject(given) && /^(?:labels|options|sysctls|driverOpts)$/i.test(key)) userMaps.add(given);
    const isError = typeof given === "string" && errorFields.has(key) && !userMaps.has(this);
    const value = isError ? withoutRpcPrefix(given) : given;
    return hideValue ? hideValue(key, value) : value;
  };
}

function hiderFor(user: ConsoleUser) {
  const readsLogs = hasRole(user, "logs");
  return (key: string, value: unknown) => {
    if (isObject(value) && (key === "labels" || key === "options")) return redactOptions(value);
    const isLogLine = readsLogs && key === "line";
    return typeof value === "string" && !isLogLine ? redactMessage(value, readsLogs) : value;
  };
}
