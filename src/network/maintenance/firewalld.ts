/**
 * Integrates with firewalld, which rejects traffic forwarded between interfaces that it does not know. Skein adds its
 * interfaces to the zone `docker`, as Docker does. The zone accepts traffic from them, and the policy
 * `docker-forwarding` accepts traffic to them. Skein's own firewall does the actual filtering (plan/firewall.ts).
 *
 * Zone membership is runtime configuration and is lost when firewalld starts or reloads. Both recreate its nftables
 * table, which is how they are detected. `firewall-cmd` takes half a second, so it is called once per such change.
 *
 * With its iptables backend, firewalld has no such table and is not detected.
 */
import { execFile } from "node:child_process";
import { Mutex } from "../../base/async.ts";
import { sameList } from "../../base/collections/list.ts";
import type { Logger } from "../../base/log.ts";
import type { Nft } from "../../kernel/types.ts";

const ZONE = "docker";
const POLICY = "docker-forwarding";
/** The zone and the policy are permanent and are created once per host. */
const zoneCommands = [
  ["--permanent", `--new-zone=${ZONE}`],
  ["--permanent", `--zone=${ZONE}`, "--set-target=ACCEPT"],
];
const policyCommands = [
  ["--permanent", `--new-policy=${POLICY}`],
  ["--permanent", `--policy=${POLICY}`, "--add-ingress-zone=ANY"],
  ["--permanent", `--policy=${POLICY}`, `--add-egress-zone=${ZONE}`],
  ["--permanent", `--policy=${POLICY}`, "--set-target=ACCEPT"],
];

const TIMEOUT_MS = 20_000;

/** Runs `firewall-cmd` and returns its output; throws its error output. */
export type FirewallCmd = (args: readonly string[]) => Promise<string>;

export const firewallCmd: FirewallCmd = (args) =>
  new Promise((resolve, reject) => {
    execFile("firewall-cmd", args, { timeout: TIMEOUT_MS }, (error, stdout, stderr) => {
      if (error) reject(new Error(stderr.trim().split("\n").at(-1) || error.message));
      else resolve(stdout.trim());
    });
  });

/** Identifies firewalld's table; the value changes on each start and reload. Undefined if firewalld is not active. */
export const firewalldTable = (nft: Pick<Nft, "tables">): number | undefined =>
  nft.tables().find(({ family, name }) => family === "inet" && name === "firewalld")?.handle;

export interface FirewalldOptions {
  readonly run: FirewallCmd;
  readonly table: () => number | undefined;
  readonly log: Logger;
}

export class Firewalld {
  readonly #options: FirewalldOptions;
  readonly #calls = new Mutex();
  #members: readonly string[] = [];
  #table: number | undefined;
  /**
   * Whether the tables have been listed. That gets slower with the number of networks, so it is done once and then only
   * after external firewall changes.
   */
  #listed = false;
  /** The reason why firewalld may be blocking the networks. */
  problem: string | undefined;

  constructor(options: FirewalldOptions) {
    this.#options = options;
  }

  /**
   * Ensures that exactly these Skein interfaces are in the zone. `touched`: another program changed the host's
   * firewall.
   */
  async follow(devices: readonly string[], touched: boolean): Promise<void> {
    if (!touched && sameList(devices, this.#members)) return;
    await this.#calls.run(() => this.#join(devices, touched));
  }

  async #join(devices: readonly string[], touched: boolean): Promise<void> {
    const { run, table, log } = this.#options;
    const now = touched || !this.#listed ? table() : this.#table;
    this.#listed = true;
    if (now === this.#table && (now === undefined || sameList(devices, this.#members))) {
      this.#members = devices;
      return;
    }
    if (now === undefined) {
      this.problem = undefined;
      this.#table = now;
      this.#members = devices;
      return;
    }
    try {
      if (now !== this.#table) await this.#makeZone();
      const gone = now === this.#table ? this.#members.filter((name) => !devices.includes(name)) : [];
      if (gone.length > 0) await run([`--zone=${ZONE}`, ...gone.map((name) => `--remove-interface=${name}`)]);
      if (devices.length > 0) {
        await run([`--zone=${ZONE}`, ...devices.map((name) => `--change-interface=${name}`)]);
      }
      if (now !== this.#table) log.info("added network interfaces to the firewalld zone", { zone: ZONE, devices });
      this.problem = undefined;
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      if (this.problem === undefined)
        log.error("failed to add network interfaces to the firewalld zone; firewalld blocks their traffic", {
          zone: ZONE,
          error: reason,
        });
      this.problem = `firewalld blocks container traffic: failed to add network interfaces to zone ${ZONE}: ${reason}`;
    }
    // Creating the zone reloads firewalld, so read its table again. A failure is retried at the next reload.
    this.#table = table();
    this.#members = devices;
  }

  async #makeZone(): Promise<void> {
    const { run, log } = this.#options;
    const words = (text: string) => text.split(/\s+/);
    const missing = [
      ...(words(await run(["--get-zones"])).includes(ZONE) ? [] : zoneCommands),
      ...(words(await run(["--get-policies"])).includes(POLICY) ? [] : policyCommands),
    ];
    if (missing.length === 0) return;
    for (const args of missing) await this.#once(args);
    log.info("creating a firewalld zone for network interfaces and reloading firewalld", { zone: ZONE });
    await run(["--reload"]);
  }

  /**
   * Runs a command that creates a firewalld object. The object may exist already, because an interrupted start may have
   * created it without reloading.
   */
  async #once(args: readonly string[]): Promise<void> {
    try {
      await this.#options.run(args);
    } catch (error) {
      if (!/NAME_CONFLICT|ALREADY_ENABLED|ALREADY_SET/.test(String(error))) throw error;
    }
  }
}
