/**
 * Runs a manager's `etcd` process, with its own data directory and a loopback client port that accepts only manager
 * certificates of the swarm. Remote members are reached through `tunnel.ts`. `base/process/process-supervisor.ts`
 * restarts the process and adopts it after a daemon crash. etcd fsyncs its writes, as by default.
 */
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import * as z from "zod";
import { messageOf, unavailable } from "../../../base/errors.ts";
import type { Logger } from "../../../base/log.ts";
import { isAlive, isStopped, type ProcessRef } from "../../../base/process/process.ts";
import { type Launched, ProcessSupervisor, terminateThenKill } from "../../../base/process/process-supervisor.ts";
import { readFileIfAny, syncDirectory, writeFileAtomic } from "../../../base/storage/file.ts";
import { removeTree } from "../../../base/storage/remove-tree.ts";
import { type Clock, sleep } from "../../../base/time/clock.ts";
import { responsiveLimit } from "../../../base/time/responsive-time.ts";
import { verifyChain } from "../../ca/certificates.ts";
import { certificatePaths, type NodeCredentials } from "../../ca/files.ts";
import { diagnoseExit, type EtcdFailure } from "./failure.ts";
import { lacksLog, logSize, outputSince, readDataVersion, writeDataVersion } from "./files.ts";
import { stopOrphanedEtcd } from "./orphans.ts";
import { TlsFiles } from "./tls-files.ts";
import { PeerSockets, type PeerSocketsOptions, peerUrl } from "./tunnel.ts";
import { checkDataVersion, chooseEtcd, type EtcdVersion, skipSanFlag } from "./version.ts";

export interface EtcdOptions {
  /** The swarm's state directory. */
  readonly stateDir: string;
  /** The member's name: the node id. */
  readonly name: string;
  readonly binary: string;
  readonly forceNewCluster: boolean;
  /** How to reach remote members. Without it this member has no peers. */
  readonly peers?: Pick<PeerSocketsOptions, "addrOf" | "credentials">;
  /** The database size at which etcd refuses writes. */
  readonly quotaBytes?: number;
  /** The names of all members of the cluster to join, including this one. Used on the first start only. */
  readonly join?: readonly string[];
  /** Called when the others have removed this member. etcd is not restarted. */
  readonly onRemoved?: () => void;
  /** Called when this member has lost log entries that it had acknowledged. etcd would exit on every start. */
  readonly onOutdated?: () => void;
  /** Called when etcd is in a crash loop because of its data. The supervisor still restarts it. */
  readonly onDamaged?: () => void;
  readonly clock: Clock;
  readonly log: Logger;
}

/** etcd's working directory. */
export const etcdDir = (stateDir: string): string => join(stateDir, "etcd");

/** True when this host's etcd was a member before. */
export function hasEtcdData(stateDir: string): boolean {
  return existsSync(join(etcdDir(stateDir), "data", "member"));
}

const Running = z.object({
  /** A digest of the root certificates that the process trusts. */
  roots: z.string().default(""),
  pid: z.number(),
  startTicks: z.string(),
  clientPort: z.number(),
  peerPort: z.number(),
  /** Whether the process runs with the single-member timeouts. */
  singleMember: z.boolean().optional(),
});
type Running = z.infer<typeof Running>;

const runningFile = (stateDir: string) => join(etcdDir(stateDir), "running.json");

/** The etcd that serves this directory now, whichever process started it. */
export function runningEtcd(stateDir: string): { record: Running; process: ProcessRef } | undefined {
  const { data: record } = Running.safeParse(parseJson(readFileIfAny(runningFile(stateDir)) ?? ""));
  return record && isAlive(processOf(record)) ? { record, process: processOf(record) } : undefined;
}

/**
 * A leader that sends nothing for one to two election timeouts is replaced. Raft messages pass through the event loops
 * of two managers (`tunnel.ts`), and a manager that stalls for less than the timeout remains the leader. A busy host
 * stalls an event loop for seconds, and each leader change makes every node register again.
 */
const HEARTBEAT_MS = 250;
const ELECTION_MS = 3_000;
/**
 * Shorter timeouts for a member that has never had peers. After each start, etcd waits for up to two election timeouts
 * even if no other leader can exist. It reads these flags only at startup (see `prepareForPeers`).
 */
const SINGLE_MEMBER_HEARTBEAT_MS = 100;
const SINGLE_MEMBER_ELECTION_MS = 500;
const READY_TIMEOUT_MS = 15_000;
const CONNECT_MS = 250;
/**
 * How many bytes at the end of the log are searched for the reason why an adopted process exited. The reason may be far
 * from the end, because a stack trace follows a panic.
 */
const ADOPTED_OUTPUT = 16_000;
/**
 * etcd's quota is 4 GiB for users plus 4 GiB in reserve. The reserve is needed because an etcd that exceeds its quota
 * refuses removals too (see `manager/membership/store/store-maintenance.ts`).
 */
export const QUOTA_BYTES = 8 * 2 ** 30;
const STOP_TIMEOUT_MS = 5_000;
/** How long etcd may be unresponsive after a planned restart. It equals the delay between the managers' restarts. */
const SETTLING_MS = 5_000;
/** This many consecutive failures are a crash loop. */
const CRASH_LOOP = 3;
/** Once a process has run for this long, the previous failure is no longer reported, even if etcd has no quorum yet. */
const RECOVERED_MS = 10_000;
/** A response from a process that has run for this long ends a crash loop. */
const STABLE_MS = 30_000;

class MissingLog extends Error {}

export class EtcdSupervisor {
  readonly #options: EtcdOptions;
  readonly #dir: string;
  #running: Running | undefined;
  readonly #peers: PeerSockets | undefined;
  readonly #tls: TlsFiles | undefined;
  readonly #daemon: ProcessSupervisor;
  /** etcd has exited and will not be restarted. */
  #over = false;
  #stopping = false;
  /** `--force-new-cluster` is passed until etcd has responded. A start that fails may not have removed the others yet. */
  #forced = false;
  #cancelRoots: () => void = () => {};
  #rootsDue: number | undefined;
  /** The roots that etcd was started with; undefined for an adopted process. */
  #trustedRoots: string | undefined;
  #settledAt = 0;
  #needsNewPort = false;
  #preparing: Promise<void> | undefined;
  /** The latest process that this supervisor started; undefined for an adopted one. */
  #launched: { process: Launched; version: EtcdVersion; at: number; logOffset: number; responded: boolean } | undefined;
  #failure: EtcdFailure | undefined;
  #failures = 0;
  #wasDamaged = false;
  /** The data directory is complete, not left over from an interrupted first start. */
  #hasServed: boolean;

  private constructor(options: EtcdOptions) {
    this.#options = options;
    this.#dir = etcdDir(options.stateDir);
    this.#hasServed = hasEtcdData(options.stateDir);
    const { clock, log, name, peers } = options;
    this.#daemon = new ProcessSupervisor({
      name: "etcd",
      stopTimeoutMs: STOP_TIMEOUT_MS,
      clock,
      log,
      start: (signal) =>
        this.#launch(signal).catch((error) => {
          this.#failed({ message: messageOf(error), damaged: error instanceof MissingLog });
          throw error;
        }),
      shouldRestart: () => !this.#isOver(),
    });
    if (!peers) return;
    this.#peers = new PeerSockets({ ...peers, dir: this.#dir, self: name, log });
    this.#tls = new TlsFiles(name, this.#dir);
  }

  /**
   * Adopts the etcd left by a crash, or starts one; resolves when its client port is open. An existing member that
   * fails to start is retried in the background instead, so that the manager stays up to report the `failure`. A
   * joining member may take any time to open its port, because the others have added it already.
   */
  static async start(options: EtcdOptions): Promise<EtcdSupervisor> {
    const supervisor = new EtcdSupervisor(options);
    const isExisting = hasEtcdData(options.stateDir) && !options.forceNewCluster;
    mkdirSync(supervisor.#dir, { recursive: true, mode: 0o700 });
    if (options.peers) supervisor.setCertificates(options.peers.credentials());
    if (options.join) supervisor.setPeers(options.join);
    try {
      if (!(await supervisor.#adopt())) await supervisor.#daemon.start();
      await supervisor.#waitReady();
    } catch (error) {
      if (!isExisting) {
        const exited = supervisor.pid === undefined ? (supervisor.#failure ?? supervisor.#diagnose()) : undefined;
        await supervisor.stop();
        throw exited ? unavailable(exited.message) : error;
      }
      if (supervisor.pid === undefined) void supervisor.#daemon.restart();
    }
    return supervisor;
  }

  /** Why etcd last exited by itself or could not be started, until it works again. */
  get failure(): EtcdFailure | undefined {
    return this.#uptimeMs > RECOVERED_MS ? undefined : this.#failure;
  }

  /** The `failure`, if etcd is in a crash loop. */
  get crashLoop(): EtcdFailure | undefined {
    return this.#failures >= CRASH_LOOP ? this.failure : undefined;
  }

  /** To be called when etcd has responded to a request. */
  responded(): void {
    this.#failure = undefined;
    this.#hasServed = true;
    this.#forced = true;
    if (this.#uptimeMs > STABLE_MS) this.#failures = 0;
    const launched = this.#launched;
    if (!launched || launched.responded) return;
    launched.responded = true;
    try {
      writeDataVersion(this.#dir, launched.version);
    } catch (error) {
      this.#options.log.warn("failed to record etcd's version", { error });
    }
  }

  get #uptimeMs(): number {
    return this.pid === undefined || !this.#launched ? 0 : this.#options.clock.steady() - this.#launched.at;
  }

  #failed(failure: EtcdFailure): void {
    // Only failures of the same kind count towards a rebuild.
    this.#failures = this.#wasDamaged === failure.damaged ? this.#failures + 1 : 1;
    this.#wasDamaged = failure.damaged;
    this.#failure = failure;
    if (this.crashLoop?.damaged && !this.#stopping) this.#options.onDamaged?.();
  }

  /** The client "ip:port". */
  get address(): string {
    return `127.0.0.1:${this.#running?.clientPort ?? 0}`;
  }

  /** The loopback port for peers; undefined while etcd is not running. */
  get peerPort(): number | undefined {
    return this.#running?.peerPort;
  }

  /** etcd uses these from its next connection on. */
  setCertificates(credentials: Pick<NodeCredentials, "certPem" | "keyPem" | "rootPem">): void {
    this.#tls?.write(credentials);
  }

  /**
   * Restarts etcd after `afterMs` if the roots have changed, because it reads them only at startup. Without the
   * restart, the first rotation would still work, since every chain contains the cross-signed root, but the second
   * would break all managers together.
   */
  followRoots(afterMs: number): void {
    if (this.#running?.roots === this.#roots()) return;
    const due = this.#options.clock.steady() + afterMs;
    if (this.#rootsDue !== undefined && this.#rootsDue <= due) return;
    this.#cancelRoots();
    this.#rootsDue = due;
    this.#cancelRoots = this.#options.clock.after(afterMs, () => {
      this.#rootsDue = undefined;
      void this.#reloadRoots();
    });
  }

  /** Whether the running etcd trusts this certificate. Assumed true for an adopted process. */
  trusts(certPem: string): boolean {
    return this.#trustedRoots === undefined || verifyChain(certPem, this.#trustedRoots) === undefined;
  }

  /** True during a planned restart, when it is normal for etcd not to respond or to know no leader. */
  get settling(): boolean {
    return this.#options.clock.steady() < this.#settledAt;
  }

  /** Whether a planned restart is ahead or under way. */
  get isRestarting(): boolean {
    return this.#rootsDue !== undefined || this.settling;
  }

  async #reloadRoots(): Promise<void> {
    const running = this.#running;
    if (!running || this.#stopping || running.roots === this.#roots()) return;
    this.#options.log.info("restarting etcd because the swarm's root certificate changed");
    this.#settledAt = this.#options.clock.steady() + SETTLING_MS;
    await this.#daemon.restart();
  }

  get #tlsPaths() {
    return this.#tls?.paths ?? certificatePaths(this.#options.stateDir);
  }

  #roots(): string {
    return createHash("sha256")
      .update(readFileIfAny(this.#tlsPaths.root) ?? "")
      .digest("hex");
  }

  /** Sets the known member nodes. Only they get a tunnel. */
  setPeers(nodeIds: readonly string[]): void {
    if (nodeIds.some((nodeId) => nodeId !== this.#options.name)) this.#noteAlone(false);
    this.#peers?.set(nodeIds);
  }

  /**
   * This marker exists from the creation of a cluster until it gets a second member. That member cannot vote without a
   * tunnel, and the tunnel is opened only after the marker is removed.
   */
  get #aloneFile(): string {
    return join(this.#dir, "alone");
  }

  #noteAlone(isAlone: boolean): void {
    if (isAlone === existsSync(this.#aloneFile)) return;
    if (isAlone) writeFileSync(this.#aloneFile, "");
    else rmSync(this.#aloneFile);
    syncDirectory(this.#dir);
  }

  /**
   * Must be awaited before a member is added. Restarts an etcd that runs with the single-member timeouts, with which it
   * would step down whenever a peer stalls for half a second. It then needs one regular election (3 to 6 s) before it
   * accepts writes again.
   */
  async prepareForPeers(): Promise<void> {
    this.#noteAlone(false);
    if (this.#running?.singleMember && !this.#stopping) {
      this.#preparing ??= this.#restartForPeers().finally(() => {
        this.#preparing = undefined;
      });
    }
    await this.#preparing;
  }

  async #restartForPeers(): Promise<void> {
    const { clock, log } = this.#options;
    log.info("restarting etcd with the election timeout for multiple managers");
    this.#settledAt = clock.steady() + SETTLING_MS + 2 * ELECTION_MS;
    await this.#daemon.restart();
    if (this.#running?.singleMember) throw unavailable("failed to restart etcd; no manager can join yet");
  }

  get pid(): number | undefined {
    return this.#daemon.pid;
  }

  /** Restarts an etcd that does not respond. It gets a new client port, in case the port is the cause. */
  restart(): Promise<void> {
    this.#needsNewPort = true;
    return this.#daemon.restart();
  }

  /** Whether the client port accepts connections and the process is not suspended. */
  async isListening(): Promise<boolean> {
    const running = this.#running;
    return running !== undefined && !isStopped(processOf(running)) && (await acceptsConnections(running.clientPort));
  }

  /** Stops etcd and waits for it to exit. */
  async stop(): Promise<void> {
    this.#stopping = true;
    this.#cancelRoots();
    await this.#daemon.stop();
    if (this.#running) rmSync(this.#stateFile, { force: true });
    this.#running = undefined;
    // A join that failed early leaves an empty database, which must not pass for a member's data.
    if (this.#options.join && lacksLog(this.#dir)) removeTree(join(this.#dir, "data"));
    this.#peers?.close();
    this.#tls?.remove();
  }

  get #stateFile(): string {
    return runningFile(this.#options.stateDir);
  }

  async #adopt(): Promise<boolean> {
    const running = runningEtcd(this.#options.stateDir);
    if (!running) {
      await stopOrphanedEtcd(this.#dir, this.#options.clock);
      return false;
    }
    const found = running.process;
    if (this.#options.forceNewCluster) {
      await terminateThenKill(found, STOP_TIMEOUT_MS, this.#options.clock);
      return false;
    }
    this.#running = running.record;
    this.#daemon.adopt(found);
    return true;
  }

  /** Starts the process. It keeps its client port, unless that is taken or `restart` has requested a new one. */
  async #launch(signal: AbortSignal): Promise<void> {
    const { name, forceNewCluster } = this.#options;
    // Choose the binary at every start, because a package upgrade may have replaced it.
    const data = readDataVersion(this.#dir);
    const { path: binary, version } = await chooseEtcd(this.#options.binary, data);
    checkDataVersion(version, data);
    if (this.#hasServed && lacksLog(this.#dir)) {
      throw new MissingLog("etcd's data is damaged: its write-ahead log is missing");
    }
    const previous = this.#running?.clientPort;
    const reuse = previous !== undefined && !this.#needsNewPort && (await bindPort(previous).catch(() => 0)) !== 0;
    const clientPort = reuse ? previous : await freePort(previous);
    this.#needsNewPort = false;
    const peerPort = await freePort(clientPort);
    signal.throwIfAborted();
    const paths = this.#tlsPaths;
    const client = `https://127.0.0.1:${clientPort}`;
    const joining = this.#options.join;
    const members = joining ?? [name];
    const begins = !existsSync(join(this.#dir, "data", "member")) || (forceNewCluster && !this.#forced);
    if (begins) this.#noteAlone(!joining);
    const singleMember = existsSync(this.#aloneFile);
    const args = [
      ...["--name", name, "--data-dir", join(this.#dir, "data")],
      ...["--listen-client-urls", client, "--advertise-client-urls", client],
      ...["--listen-peer-urls", `https://127.0.0.1:${peerPort}`, "--initial-advertise-peer-urls", peerUrl(name)],
      ...["--initial-cluster", members.map((member) => `${member}=${peerUrl(member)}`).join(",")],
      ...["--initial-cluster-state", joining ? "existing" : "new"],
      // Only the leader changes membership, and it adds members as learners, so a join never costs the quorum. etcd's
      // own check would refuse further joins for five seconds after each one.
      ...["--strict-reconfig-check=false", "--pre-vote"],
      ...["--heartbeat-interval", String(singleMember ? SINGLE_MEMBER_HEARTBEAT_MS : HEARTBEAT_MS)],
      ...["--election-timeout", String(singleMember ? SINGLE_MEMBER_ELECTION_MS : ELECTION_MS)],
      ...["--client-cert-auth", "--trusted-ca-file", paths.root, "--cert-file", paths.cert, "--key-file", paths.key],
      ...["--client-cert-allowed-hostname", "swarm-manager"],
      ...["--peer-client-cert-auth", "--peer-trusted-ca-file", paths.root],
      ...["--peer-cert-file", paths.cert, "--peer-key-file", paths.key],
      ...["--peer-cert-allowed-hostname", "swarm-manager"],
      skipSanFlag(version),
      ...["--max-txn-ops", "20000", "--max-request-bytes", String(16 << 20)],
      // Retain few WAL segments (64 MB each), since they contain old values.
      // The Raft log stays in memory until a snapshot.
      ...["--snapshot-count", "1000", "--max-wals", "2", "--max-snapshots", "2"],
      // Compact by time, as Kubernetes does. A number of revisions would bound neither the history's size nor its age.
      ...["--auto-compaction-mode", "periodic", "--auto-compaction-retention", "5m"],
      ...["--quota-backend-bytes", String(this.#options.quotaBytes ?? QUOTA_BYTES)],
      ...["--enable-grpc-gateway=false", "--logger", "zap", "--log-level", "warn", "--log-outputs", "stderr"],
      ...(forceNewCluster && !this.#forced ? ["--force-new-cluster"] : []),
    ];
    const logOffset = logSize(this.#dir);
    const launched = this.#daemon.launch(
      [binary, ...args],
      // GOGC=50 makes Go collect garbage at 1.5 times the live heap instead of twice.
      { logFile: join(this.#dir, "etcd.log"), cwd: this.#dir, env: { GOGC: "50", ...process.env } },
      (process) => {
        const running = {
          pid: process.pid,
          startTicks: process.startTime,
          clientPort,
          peerPort,
          singleMember,
          roots: this.#roots(),
        };
        writeFileAtomic(this.#stateFile, JSON.stringify(running));
        this.#running = running;
      },
    );
    if (launched.pid === undefined) throw unavailable(`etcd (${binary}) could not be started: is it installed?`);
    this.#launched = { process: launched, version, at: this.#options.clock.steady(), logOffset, responded: false };
    this.#trustedRoots = readFileIfAny(paths.root);
  }

  /** After an unexpected exit, determines whether the cause is permanent. */
  #isOver(): boolean {
    const { log, onRemoved, onOutdated } = this.#options;
    const launched = this.#launched;
    const output = outputSince(this.#dir, launched?.logOffset ?? logSize(this.#dir) - ADOPTED_OUTPUT);
    if (output.includes("permanently removed")) {
      this.#over = true;
      log.warn("this host's etcd member was removed from the cluster");
      onRemoved?.();
    } else if (output.includes("Was the raft log corrupted, truncated, or lost?")) {
      this.#over = true;
      log.error("not restarting etcd: its data is older than what the other managers had from it");
      onOutdated?.();
    } else if (launched && /exit code [1-9]|SIG(ABRT|BUS|SEGV)/.test(launched.process.failure?.message ?? "")) {
      // Other signals come from outside, such as from the OOM killer.
      const failure = this.#diagnose();
      if (failure) this.#failed(failure);
    }
    return this.#over;
  }

  #diagnose(): EtcdFailure | undefined {
    if (!this.#launched) return undefined;
    const { logOffset, version } = this.#launched;
    return diagnoseExit(outputSince(this.#dir, logOffset), version, readDataVersion(this.#dir));
  }

  async #waitReady(): Promise<void> {
    const { clock } = this.#options;
    using limit = responsiveLimit(clock, READY_TIMEOUT_MS);
    while (!limit.signal.aborted) {
      if (this.crashLoop) throw unavailable(this.crashLoop.message);
      if (this.#over || (this.#running && (await acceptsConnections(this.#running.clientPort)))) return;
      await sleep(clock, 10);
    }
    if (this.#options.join && this.pid !== undefined) return;
    throw unavailable(
      `etcd did not become ready within ${READY_TIMEOUT_MS / 1000} s, see ${join(this.#dir, "etcd.log")}`,
    );
  }
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    return messageOf(error);
  }
}

const processOf = ({ pid, startTicks }: Running): ProcessRef => ({ pid, startTime: startTicks });

function acceptsConnections(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ port, host: "127.0.0.1", timeout: CONNECT_MS });
    socket.once("timeout", () => socket.destroy(new Error("connection timed out")));
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", () => resolve(false));
  });
}

async function freePort(except?: number): Promise<number> {
  const port = await bindPort(0);
  return port === except ? await freePort(except) : port;
}

/** Binds a port on loopback and releases it; 0 lets the kernel choose. */
function bindPort(port: number): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy());
    server.once("error", reject);
    server.listen(port, "127.0.0.1", () => {
      const address = server.address();
      server.close(() => resolve(address && typeof address === "object" ? address.port : 0));
    });
  });
}
