/** The registry of log drivers. */
import { fluentd } from "./forward/fluentd.ts";
import { gelf } from "./forward/gelf.ts";
import { journald } from "./forward/journald.ts";
import { syslog } from "./forward/syslog.ts";
import type { LogDriver } from "./forward/types.ts";
import type { ContainerDefaults } from "../defaults.ts";
import type { HostConfig } from "../request-schemas.ts";

const forwarding: Readonly<Record<string, LogDriver>> = { fluentd, gelf, journald, syslog };

/** Returns the forwarding driver of that name, or undefined for a driver that does not forward. */
export const forwardingDriver = (name: string): LogDriver | undefined =>
  Object.hasOwn(forwarding, name) ? forwarding[name] : undefined;

/** All driver names, sorted, for `docker info` and the node description. */
export const logDrivers: readonly string[] = [...Object.keys(forwarding), "json-file", "local", "none"].sort();

/**
 * The container's own driver and options take precedence. Default options apply only to containers with the default
 * driver, except for the `cache-…` options, which apply to every forwarding driver.
 */
export function logWithDefaults(own: HostConfig["LogConfig"], { log }: ContainerDefaults): HostConfig["LogConfig"] {
  const Type = own.Type || log.Type;
  if (Type === log.Type) return { Type, Config: { ...log.Config, ...own.Config } };
  const shared = Object.entries(log.Config).filter(([name]) => name.startsWith("cache-") && forwardingDriver(Type));
  return { Type, Config: { ...Object.fromEntries(shared), ...own.Config } };
}
