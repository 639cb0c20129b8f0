/** The leader's loop that brings each proxy to the current configuration. A slow node delays no other. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../base/errors.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import { httpsCalls } from "../calls/https-calls.ts";
import { ReconcileLoop } from "../manager/common/loop.ts";
import { isDesiredRunning, stateOf } from "../manager/common/tasks.ts";
import type { HttpsLeader } from "./context.ts";
import { type ProxyConfiguration, proxyConfiguration } from "./haproxy.ts";
import { encodeRecord, outdatedProxies, PROXIES_RECORD } from "./records.ts";
import { enabledSettings, servedSites } from "./sites.ts";
import { swarmAddresses } from "./trust.ts";

const COMPARE_MS = 30_000;
/** Changes within this time share a reload, because each reload leaves a worker behind until its WebSockets close. */
const RELOAD_GAP_MS = 3_000;
const retries = { firstMs: 500, maxMs: COMPARE_MS };
/** A task that has only begun to start fails the first attempts. */
const REPORTED_FAILURES = 4;
const MAX_REASON_LENGTH = 300;
const NODE_DOWN = "the node is down; if its proxy still runs, it serves earlier domains and passwords";

interface ProxyState {
  /** The hash that the proxy reported in the last call, and in the last one that succeeded. */
  served: string;
  confirmed: string;
  /** On the steady clock: the earliest next call, and the next comparison if nothing changes. */
  notBefore: number;
  compareAt: number;
  isBusy: boolean;
  failures: number;
  reason: string;
}

export class ProxyDelivery {
  readonly loop: ReconcileLoop;
  readonly #leader: HttpsLeader;
  #proxies = new Map<string, ProxyState>();

  constructor(leader: HttpsLeader) {
    const { clock, log } = leader;
    this.#leader = leader;
    this.loop = new ReconcileLoop({ name: "HTTPS delivery", clock, log, debounceMs: 200, work: () => this.#tick() });
  }

  async #tick(): Promise<void> {
    const { control, clock, store } = this.#leader;
    const settings = enabledSettings(control);
    const isReachable = ({ nodeId }: Task) => control.node(nodeId)?.status?.state === NodeStatus_State.READY;
    // A proxy keeps serving while its node is down.
    const tasks = (settings ? store.view.tasksOfService(settings.serviceId) : []).filter((task) =>
      isReachable(task)
        ? isDesiredRunning(task) && [TaskState.STARTING, TaskState.RUNNING].includes(stateOf(task))
        : stateOf(task) === TaskState.RUNNING && control.node(task.nodeId),
    );
    const fresh = () => ({
      served: "",
      confirmed: "",
      notBefore: 0,
      compareAt: 0,
      isBusy: false,
      failures: 0,
      reason: "",
    });
    const proxies = tasks.map((task) => ({ task, state: this.#proxies.get(task.id) ?? fresh() }));
    this.#proxies = new Map(proxies.map(({ task, state }) => [task.id, state]));
    if (!settings) return;
    const wanted = proxyConfiguration(settings, servedSites(control, clock.now()), swarmAddresses(control));
    for (const { task, state } of proxies) {
      if (!isReachable(task)) Object.assign(state, { served: "", notBefore: 0, failures: 0 });
      if (state.isBusy || !isReachable(task)) continue;
      const waitMs = Math.max(state.notBefore, state.served === wanted.hash ? state.compareAt : 0) - clock.steady();
      if (waitMs > 0) this.loop.markIn(waitMs);
      else void this.#deliver(task, state, wanted);
    }
    const outdated = proxies.flatMap(({ task, state }) => {
      const isOutdated = isReachable(task) ? state.failures >= REPORTED_FAILURES : state.confirmed !== wanted.hash;
      return isOutdated ? { nodeId: task.nodeId, reason: isReachable(task) ? state.reason : NODE_DOWN } : [];
    });
    if (!isDeepStrictEqual(outdated, outdatedProxies(control)))
      await control.putInternalSecret(PROXIES_RECORD, encodeRecord({ outdated }));
  }

  async #deliver({ id: taskId, nodeId }: Task, state: ProxyState, configuration: ProxyConfiguration): Promise<void> {
    const { caller, clock, log, signal } = this.#leader;
    state.isBusy = true;
    try {
      const call = caller(nodeId, signal);
      state.served = (await call(httpsCalls.configure, { taskId })).hash;
      if (state.served !== configuration.hash) {
        state.served = (await call(httpsCalls.configure, { taskId, configuration })).hash;
        if (state.served !== configuration.hash) throw new Error("it serves another configuration");
        state.notBefore = clock.steady() + RELOAD_GAP_MS;
      }
      state.compareAt = clock.steady() + COMPARE_MS;
      state.failures = 0;
      state.confirmed = configuration.hash;
    } catch (error) {
      state.served = "";
      state.reason = messageOf(error).slice(0, MAX_REASON_LENGTH);
      state.notBefore = clock.steady() + backoffDelay(retries, state.failures++);
      if (state.failures === REPORTED_FAILURES)
        log.warn("failed to configure an HTTPS proxy; will retry", { task: taskId, error: state.reason });
    } finally {
      state.isBusy = false;
      this.loop.mark();
    }
  }
}
