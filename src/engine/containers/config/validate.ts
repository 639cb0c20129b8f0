/**
 * Validates a container's configuration. Invalid input gets Docker's message (400). An unsupported option is rejected
 * by name (501): an option that would change behaviour is never ignored.
 */
import { invalid, notImplemented } from "../../../base/errors.ts";
import { verifyLog } from "../../logs/validate.ts";
import type { ContainerConfig, HostConfig } from "../../request-schemas.ts";
import { parseBool } from "../../values.ts";
import { validateLimits } from "./limits.ts";
import { portBindings } from "../network/ports.ts";
import { checkRestartPolicy } from "../lifecycle/restart-policy.ts";
import { parseSignal } from "../lifecycle/signals.ts";

export function validateConfig(config: ContainerConfig, host: HostConfig): void {
  if (config.WorkingDir && !config.WorkingDir.startsWith("/")) {
    throw invalid(`the working directory '${config.WorkingDir}' is invalid, it needs to be an absolute path`);
  }
  for (const variable of config.Env) {
    if (variable === "" || variable.startsWith("=")) throw invalid(`invalid environment variable: ${variable}`);
  }
  if (config.StopSignal) parseSignal(config.StopSignal);
  verifyHealthcheck(config.Healthcheck);
  verifyHost(config, host);
  refuseUnsupported(host);
}

function verifyHealthcheck(health: ContainerConfig["Healthcheck"]): void {
  if (!health) return;
  const least = 1_000_000;
  for (const name of ["Interval", "Timeout", "StartPeriod", "StartInterval"] as const) {
    if (health[name] !== 0 && health[name] < least) {
      throw invalid(`${name} in Healthcheck cannot be less than one millisecond`);
    }
  }
  if (health.Retries < 0) throw invalid("Retries in Healthcheck cannot be negative");
}

function verifyHost(config: ContainerConfig, host: HostConfig): void {
  checkRestartPolicy(host.RestartPolicy);
  if (host.AutoRemove && !["", "no"].includes(host.RestartPolicy.Name)) {
    throw invalid("can't create 'AutoRemove' container with restart policy");
  }
  validateLimits(host);
  if (host.Umask !== undefined && (host.Umask < 0 || host.Umask > 0o777))
    throw invalid(`invalid umask ${host.Umask.toString(8)}: it must be between 0 and 777, in octal`);
  if (host.ShmSize < 0) throw invalid("SHM size can not be less than 0");
  for (const { Name, Hard, Soft } of host.Ulimits) {
    if (Hard !== -1 && Soft > Hard)
      throw invalid(`ulimit soft limit must be less than or equal to hard limit: ${Soft} > ${Hard} (${Name})`);
  }
  for (const entry of host.ExtraHosts) {
    if (!/^[^:=]+[:=].+$/.test(entry)) throw invalid(`bad format for add-host: ${JSON.stringify(entry)}`);
  }
  if (!sharesNetwork(host)) portBindings(config, host);
  verifyLog(host.LogConfig);
}

const sharesNetwork = ({ NetworkMode }: HostConfig): boolean =>
  NetworkMode.startsWith("container:") || NetworkMode === "host";

/**
 * Checks the client's request before it is merged: an image may always expose ports, and every container gets a host
 * name.
 */
export function refuseConflicts(requested: ContainerConfig, host: HostConfig): void {
  if (requested.Hostname && host.UTSMode === "host") throw invalid("conflicting options: hostname and the UTS mode");
  if (host.NetworkMode.startsWith("container:")) {
    if (requested.Hostname) throw invalid("conflicting options: hostname and the network mode");
    if (host.Dns.length) throw invalid("conflicting options: dns and the network mode");
    if (host.ExtraHosts.length) throw invalid("conflicting options: custom host-to-IP mapping and the network mode");
    if (Object.keys(host.PortBindings).length || host.PublishAllPorts) {
      throw invalid("conflicting options: port publishing and the container type network mode");
    }
    if (Object.keys(requested.ExposedPorts).length) {
      throw invalid("conflicting options: port exposing and the container type network mode");
    }
  }
  if (host.Links.length && sharesNetwork(host)) throw invalid("conflicting options: links and the network mode");
}

function refuseUnsupported(host: HostConfig): void {
  const refuse = (on: boolean, what: string) => {
    if (on) throw notImplemented(what);
  };
  for (const name of ["IOMaximumIOps", "IOMaximumBandwidth"] as const) refuse(host[name] !== 0, name);
  refuse(Object.keys(host.StorageOpt).length > 0, "StorageOpt");
  refuse(!["", "host"].includes(host.UsernsMode), `UsernsMode ${host.UsernsMode}`);
  if (!["", "host", "private"].includes(host.CgroupnsMode)) {
    throw invalid(`invalid cgroup namespace mode: ${host.CgroupnsMode}`);
  }
  if (!["", "default"].includes(host.Isolation)) {
    throw invalid(`invalid isolation '${host.Isolation}' on linux`);
  }
  if (!["", "private", "none", "host", "shareable"].includes(host.IpcMode) && !host.IpcMode.startsWith("container:")) {
    throw invalid(`invalid IPC mode: ${host.IpcMode}`);
  }
  if (!["", "private", "host"].includes(host.PidMode) && !host.PidMode.startsWith("container:")) {
    throw invalid(`invalid PID mode: ${host.PidMode}`);
  }
  if (!["", "private", "host"].includes(host.UTSMode)) throw invalid(`invalid UTS mode: ${host.UTSMode}`);
  if (Object.hasOwn(host.Annotations, ""))
    throw invalid("invalid Annotations: the empty string is not permitted as an annotation key");
  securityOptions(host.SecurityOpt);
}

export interface SecurityOptions {
  readonly noNewPrivileges: boolean;
  readonly seccompUnconfined: boolean;
  readonly seccompProfile: string | undefined;
  readonly apparmorProfile: string | undefined;
  readonly writableCgroups: boolean | undefined;
}

export function securityOptions(options: readonly string[]): SecurityOptions {
  const result = {
    noNewPrivileges: false,
    seccompUnconfined: false,
    seccompProfile: undefined as string | undefined,
    apparmorProfile: undefined as string | undefined,
    writableCgroups: undefined as boolean | undefined,
  };
  for (const option of options) {
    const [, key = option, value = ""] = /^([^=:]+)[=:]([\s\S]*)$/.exec(option) ?? [];
    switch (key) {
      case "no-new-privileges":
        if (!["", "true", "false"].includes(value)) throw invalid(`invalid --security-opt: ${JSON.stringify(option)}`);
        result.noNewPrivileges = value !== "false";
        break;
      case "writable-cgroups":
        result.writableCgroups = value === "" || parseBool(value);
        if (result.writableCgroups === undefined) throw invalid(`invalid --security-opt 2: ${JSON.stringify(option)}`);
        break;
      case "seccomp":
        result.seccompUnconfined = value === "unconfined";
        result.seccompProfile = ["unconfined", "builtin"].includes(value) ? undefined : value;
        break;
      case "apparmor":
        result.apparmorProfile = value;
        break;
      case "label":
        // Without effect, as in a Docker Engine without --selinux-enabled; `discardUnsupported` warns.
        if (!/^(disable$|(user|role|type|level|filetype):)/.test(value)) {
          throw invalid(
            `bad label option ${JSON.stringify(value)}, valid options 'disable, user, role, level, type, filetype'`,
          );
        }
        break;
      default:
        throw invalid(`invalid --security-opt 2: ${JSON.stringify(option)}`);
    }
  }
  return result;
}
