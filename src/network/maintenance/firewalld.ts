/**
 * firewalld refuses what is forwarded between devices that it does not know. So the devices of our networks are in its zone
 * `docker`, which Docker's have as well: what comes from there is accepted, and by the policy `docker-forwarding` what goes
 * there. What may really pass, our own firewall decides (plan/firewall.ts).
 *
 * Devices are members at run time only, and lose that whenever firewalld is started or reloaded. Each time it makes its
 * nftables table anew, by which we know. A call of `firewall-cmd` takes half a second: there is one for each such change.
 */
import { execFile } from "node:child_process";
import { Mutex } from "../../base/async.ts";
import { sameList } from "../../base/collections/list.ts";
import type { Logger } from "../../base/log.ts";
import type { Nft } from "../../kernel/types.ts";

const ZONE = "docker";
const POLICY = "docker-forwarding";
/** Both are made once in a host's life, and stay. */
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

/** `firewall-cmd …`: what it says; throws what it complains of. */
export type FirewallCmd = (args: readonly string[]) => Promise<string>;

export const firewallCmd: FirewallCmd = (args) =>
  new Promise((resolve, reject) => {
    execFile("firewall-cmd", args, { timeout: TIMEOUT_MS }, (error, stdout, stderr) => {
      if (error) reject(new Error(stderr.trim().split("\n").at(-1) || error.message));
      else resolve(stdout.trim());
    });
  });

/** Another one after each start and reload; undefined where firewalld does not filter. */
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
  /** nft's answer takes the longer the more networks there are: it is asked at first, and when somebody touched the firewall. */
  #asked = false;
  /** Why our networks may be cut off. */
  problem: string | undefined;

  constructor(options: FirewalldOptions) {
    this.#options = options;
  }

  /** Sees to it that exactly these devices of ours are in the zone. `touched`: others changed the host's firewall. */
  async follow(devices: readonly string[], touched: boolean): Promise<void> {
    if (!touched && sameList(devices, this.#members)) return;
    await this.#calls.run(() => this.#join(devices, touched));
  }

  async #join(devices: readonly string[], touched: boolean): Promise<void> {
    const { run, table, log } = this.#options;
    const now = touched || !this.#asked ? table() : this.#table;
    this.#asked = true;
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
    // Making the zone reloads firewalld: its table is another one by now. What failed is tried again when it is reloaded.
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

  /** An interrupted start may have made it: it is there and not loaded yet. */
  async #once(args: readonly string[]): Promise<void> {
    try {
      await this.#options.run(args);
    } catch (error) {
      if (!/NAME_CONFLICT|ALREADY_ENABLED|ALREADY_SET/.test(String(error))) throw error;
    }
  }
}
