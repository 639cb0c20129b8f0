/**
 * The default AppArmor profile of containers. It is loaded into the kernel when the engine starts, and reloaded if it
 * has been unloaded.
 */
import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { promisify } from "node:util";
import { invalid, messageOf } from "../base/errors.ts";
import { readFileIfAny } from "../base/storage/file.ts";
import type { Logger } from "../base/log.ts";
import type { AppArmorState } from "./types.ts";

const run = promisify(execFile);

const PROFILE = "skein-default";
const UNCONFINED = "unconfined";
/** Profile names that select the default profile. */
const defaultProfileNames = ["", "docker-default", PROFILE];

const ENABLED = "/sys/module/apparmor/parameters/enabled";
const PROFILES = "/sys/kernel/security/apparmor/profiles";
const FILES = "/etc/apparmor.d";

/** The socket families that the seccomp profile denies, except DECnet, for which AppArmor has no name. */
const deniedFamilies = "alg vsock ax25 ipx appletalk netrom rose econet atmsvc irda wanpipe isdn caif".split(" ");

/** Strips the mode from a label: "man (enforce)" becomes "man". */
const nameOf = (label: string): string => label.trim().replace(/ \([a-z]+\)$/, "");

/**
 * Returns a profile with the rules of Docker's default one. `peer` is the profile that confines the engine itself.
 * `has` reports whether an AppArmor include file exists, which differs between distributions.
 */
export function profileText(peer: string, has: (file: string) => boolean): string {
  const when = (file: string, line: string, otherwise = "") => (has(file) ? line : otherwise);
  // In ABI 3.0 the "network" rule covers Unix sockets; in later ABIs it does not.
  return `${when("abi/3.0", "abi <abi/3.0>,")}
${when("tunables/global", "#include <tunables/global>", "@{PROC}=/proc/")}

profile "${PROFILE}" flags=(attach_disconnected,mediate_deleted) {
  ${when("abstractions/base", "#include <abstractions/base>")}
  network,
  # seccomp does not see which family a 32-bit program asks for.
  ${deniedFamilies.map((family) => `deny network ${family},`).join("\n  ")}
  capability,
  file,
  umount,

  signal (receive) peer=unconfined,
  signal (receive) peer=crun,
  signal (receive) peer=runc,
  signal (receive) peer="${peer}",
  signal (send,receive) peer="${PROFILE}",
  ptrace (trace,tracedby,read,readby) peer="${PROFILE}",
  # With no-new-privileges, crun 1.14 and later stack this profile on top of crun's profile.
  signal (send,receive) peer="crun//&${PROFILE}",
  ptrace (trace,tracedby,read,readby) peer="crun//&${PROFILE}",
  # Where kernel.apparmor_restrict_unprivileged_unconfined is set, as on Ubuntu, an exec's profile is stacked like this.
  signal (send,receive) peer="${PROFILE}//&unconfined",
  ptrace (trace,tracedby,read,readby) peer="${PROFILE}//&unconfined",

  # Deny writes in /proc, except in /proc/PID and to /proc/sys/kernel/shm*.
  deny @{PROC}/* w,
  deny @{PROC}/{[^1-9/],[^1-9/][^0-9/],[^1-9s/][^0-9y/][^0-9s/],[^1-9/][^0-9/][^0-9/][^0-9/]*}/** w,
  deny @{PROC}/sys/[^k]** w,
  deny @{PROC}/sys/kernel/{?,??,[^s][^h][^m]**} w,
  deny @{PROC}/sysrq-trigger rwklx,
  deny @{PROC}/kcore rwklx,

  deny mount,

  # Deny writes in /sys, except in /sys/fs/cgroup.
  deny /sys/[^f]*/** wklx,
  deny /sys/f[^s]*/** wklx,
  deny /sys/fs/[^c]*/** wklx,
  deny /sys/fs/c[^g]*/** wklx,
  deny /sys/fs/cg[^r]*/** wklx,
  deny /sys/firmware/** rwklx,
  deny /sys/devices/virtual/powercap/** rwklx,
  deny /sys/kernel/security/** rwklx,
}
`;
}

interface ProfileRequest {
  readonly apparmorProfile?: string | undefined;
  readonly privileged?: boolean | undefined;
}

/** The profile that applies to a container; "" if AppArmor is unavailable. */
export function profileOf({ apparmorProfile, privileged }: ProfileRequest, state: AppArmorState): string {
  if (!state.enabled) return "";
  if (apparmorProfile !== undefined && !defaultProfileNames.includes(apparmorProfile)) return apparmorProfile;
  return privileged && !apparmorProfile ? UNCONFINED : state.profile;
}

export class AppArmor implements AppArmorState {
  readonly enabled: boolean;
  #missing: string;
  readonly #log: Logger;
  #loading: Promise<void> | undefined;

  constructor(log: Logger) {
    this.#log = log;
    this.#missing = unavailableReason();
    this.enabled = this.#missing === "";
    if (this.enabled) void this.#load();
  }

  get profile(): string {
    return this.#missing === "" ? PROFILE : "";
  }

  get missing(): string {
    return this.#missing;
  }

  /**
   * Returns the profile for a container that is about to start, and loads the default one if needed. Throws if a user's
   * profile is not loaded.
   */
  async ready(request: ProfileRequest): Promise<string | undefined> {
    const { apparmorProfile = "" } = request;
    if (!this.enabled) {
      if (apparmorProfile === UNCONFINED || defaultProfileNames.includes(apparmorProfile)) return undefined;
      throw invalid(`--security-opt apparmor=${apparmorProfile}: ${this.#missing}`);
    }
    await this.#loading;
    const profile = profileOf(request, this);
    if (profile === "" || profile === UNCONFINED) return profile || undefined;
    if (isLoaded(profile)) return profile;
    if (profile !== PROFILE)
      throw invalid(`--security-opt apparmor=${profile}: no such profile is loaded on this host`);
    await this.#load();
    return this.profile || undefined;
  }

  #load(): Promise<void> {
    this.#loading ??= this.#read().finally(() => {
      this.#loading = undefined;
    });
    return this.#loading;
  }

  async #read(): Promise<void> {
    try {
      const peer = nameOf(readFileIfAny("/proc/self/attr/current") ?? "") || UNCONFINED;
      const loaded = run("apparmor_parser", ["--replace", "--skip-cache"]);
      loaded.child.stdin?.on("error", () => {}).end(profileText(peer, (file) => existsSync(`${FILES}/${file}`)));
      await loaded;
      this.#missing = "";
    } catch (error) {
      this.#missing = `failed to load the profile ${PROFILE}: ${messageOf(error).trim()}`;
      this.#log.warn("containers run without an AppArmor profile", { error: this.#missing });
    }
  }
}

function unavailableReason(): string {
  if (readFileIfAny(ENABLED)?.trim() !== "Y") return "this host's kernel has no AppArmor, or it is disabled";
  return existsSync(PROFILES) ? "" : "/sys/kernel/security is not mounted";
}

function isLoaded(profile: string): boolean {
  return readFileSync(PROFILES, "utf8")
    .split("\n")
    .some((line) => nameOf(line) === profile);
}
