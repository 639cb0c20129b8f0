/** The registry of log drivers. */
import { fluentd } from "./forward/fluentd.ts";
import { gelf } from "./forward/gelf.ts";
import { journald } from "./forward/journald.ts";
import { syslog } from "./forward/syslog.ts";
import type { LogDriver } from "./forward/types.ts";

const forwarding: Readonly<Record<string, LogDriver>> = { fluentd, gelf, journald, syslog };

/** Returns the forwarding driver of that name, or undefined for a driver that does not forward. */
export const forwardingDriver = (name: string): LogDriver | undefined =>
  Object.hasOwn(forwarding, name) ? forwarding[name] : undefined;

/** All driver names, sorted, for `docker info` and the node description. */
export const logDrivers: readonly string[] = [...Object.keys(forwarding), "json-file", "local", "none"].sort();
