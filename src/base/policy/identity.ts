/**
 * The identity of a workload in network policy. Aliases never count, because any service can take any alias.
 *
 * A "caller" is an entry of a `from` label. A relative caller, such as `api`, depends on the stack of the service that
 * has the label. An absolute caller, such as `shop/api`, means the same everywhere.
 */

export const STACK_LABEL = "com.docker.stack.namespace";
/** A one-off of `skein compose run` has the identity of the service and stack that these labels name. */
export const ONE_OFF_LABEL = "skein.run.service";
export const ONE_OFF_STACK_LABEL = "skein.run.stack";

export type Workload =
  /** `name` is the full name, such as shop_api. `stack` is "" outside stacks. */
  | { readonly kind: "service"; readonly name: string; readonly stack: string }
  /** Attached to an overlay by `docker run` or `docker network connect`. */
  | { readonly kind: "container"; readonly name: string };

export const serviceWorkload = (
  name: string,
  labels: Readonly<Record<string, string>> = {},
): Extract<Workload, { kind: "service" }> => ({
  kind: "service",
  name: labels[ONE_OFF_LABEL] || name,
  stack: labels[STACK_LABEL] ?? labels[ONE_OFF_STACK_LABEL] ?? "",
});

/** `shop_api` or `container:backup`. */
export const workloadName = ({ kind, name }: Workload): string => (kind === "service" ? name : `container:${name}`);

/** The absolute caller that names exactly this workload: `shop/api`, `/name` or `container:name`. */
export function callerOf(workload: Workload): string {
  if (workload.kind === "container") return workloadName(workload);
  const { name, stack } = workload;
  return `${stack}/${stack !== "" && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name}`;
}

export const ANY_CALLER = "*";

/** The absolute callers that match a workload, apart from `*`. */
export const callersMatching = (workload: Workload): string[] =>
  workload.kind === "service" && workload.stack !== ""
    ? [callerOf(workload), `${workload.stack}/*`, `/${workload.name}`]
    : [callerOf(workload)];

const NAME = "[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}";
const callerSyntax = new RegExp(`^(?:\\*|container:${NAME}|/?${NAME}|${NAME}/(?:\\*|${NAME}))$`);

/** Makes a caller absolute, given the stack of the service that has the label. Undefined if the syntax is invalid. */
export function absoluteCaller(text: string, stack: string): string | undefined {
  if (!callerSyntax.test(text)) return undefined;
  return /[*:/]/.test(text) ? text : `${stack}/${text}`;
}

/** The absolute callers that a word of a label stands for. A word such as `shop_api` may also be a full name. */
export function callersOf(text: string, stack: string): string[] | undefined {
  const caller = absoluteCaller(text, stack);
  if (caller === undefined) return undefined;
  return caller !== text && stack !== "" && text.includes("_") ? [caller, `/${text}`] : [caller];
}

/** Why a caller can match no service, whatever is deployed later. */
export function whyUnmatchable(text: string): string | undefined {
  if (/^\d+(?:\.\d+){3}(?:\/\d+)?$/.test(text)) return "callers are services and containers, not addresses";
  const service = text.startsWith("container:") ? "" : text.slice(text.indexOf("/") + 1);
  return service.includes(".")
    ? "the name of a service has no dots, and tasks and DNS names are no callers"
    : undefined;
}

/** The shortest way for a service of `stack` to name an absolute caller. */
export function relativeCaller(caller: string, stack: string): string {
  const short = caller.slice(stack.length + 1);
  return caller.startsWith(`${stack}/`) && short !== "*" && short !== "none" ? short : caller;
}
