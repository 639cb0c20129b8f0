/**
 * IPsec of the host: the difference between plan and kernel (pure), and a copy of what the kernel has. With a thousand hosts
 * a listing takes tens of milliseconds, so it is made by passes, and when somebody else touched it.
 */
import { setTimeout as pause } from "node:timers/promises";
import { errnoOf, messageOf } from "../../base/errors.ts";
import type { Xfrm, XfrmPolicy, XfrmState } from "../../kernel/types.ts";
import { openXfrm } from "../../kernel/encryption/xfrm.ts";
import {
  type PlannedHosts,
  type PlannedIpsec,
  type PlannedState,
  policyId,
  REQID,
  encryptedPorts,
  stateId,
} from "../plan/ipsec.ts";

export interface ActualIpsec {
  /** By `stateId`. */
  readonly states: ReadonlyMap<string, XfrmState>;
  /** By `policyId`. */
  readonly policies: ReadonlyMap<string, XfrmPolicy>;
}

export type IpsecStep =
  | { readonly do: "add ipsec state"; readonly state: PlannedState; readonly replaces: boolean }
  | { readonly do: "delete ipsec state"; readonly state: Pick<XfrmState, "src" | "dst" | "spi"> }
  | { readonly do: "set ipsec policy" | "delete ipsec policy"; readonly policy: XfrmPolicy };

/**
 * Packets by one state are numbered with 32 bits, and the kernel sends none after the last. From half of them on, the state is
 * made anew, with numbers from one and initialisation vectors that start elsewhere.
 */
export const RENEWED_AFTER = 2 ** 31;

const nobody: PlannedHosts = { states: new Map(), policies: new Map(), standIns: new Map(), colliding: [] };
const nothing: ActualIpsec = { states: new Map(), policies: new Map() };

const isOurPolicy = ({ action, sources }: XfrmPolicy): boolean =>
  action === "block"
    ? sources.value === encryptedPorts.value && sources.mask === encryptedPorts.mask
    : action.reqid === REQID;

/**
 * Receiving comes before sending, sending before the policy that needs it, and what is no longer needed goes last: no packet
 * is lost by a change of keys, here or at the other end.
 */
export function diffIpsec(plan: PlannedIpsec | undefined, actual: ActualIpsec | undefined): IpsecStep[] {
  const there = actual ?? nothing;
  const setPolicy = (id: string, policy: XfrmPolicy): IpsecStep[] =>
    samePolicy(there.policies.get(id), policy) ? [] : [{ do: "set ipsec policy", policy }];
  const sealId = plan && policyId(plan.seal);
  const seal = plan && sealId !== undefined ? setPolicy(sealId, plan.seal) : [];
  // Keys are not known yet: what a former life left goes on.
  if (plan && !plan.hosts) return seal;

  const planned = plan?.hosts ?? nobody;
  const adds: IpsecStep[] = [];
  const renewed: IpsecStep[] = [];
  const own = plan?.seal.src;
  for (const [id, state] of planned.states) {
    const has = there.states.get(id);
    const same = has && has.src === state.src && has.reqid === REQID && has.key?.equals(state.key);
    if (!same) adds.push({ do: "add ipsec state", state, replaces: has !== undefined });
    else if (state.src === own && has.sent >= RENEWED_AFTER) renewed.push(...renew(id, state, planned));
  }
  const inboundFirst = (a: IpsecStep, b: IpsecStep) => Number(isFrom(a, own)) - Number(isFrom(b, own));
  const steps = [...seal, ...adds.sort(inboundFirst)];
  for (const [id, policy] of planned.policies) steps.push(...setPolicy(id, policy));
  steps.push(...renewed);
  for (const [id, policy] of there.policies) {
    const wanted = id === sealId || planned.policies.has(id);
    if (isOurPolicy(policy) && !wanted) steps.push({ do: "delete ipsec policy", policy });
  }
  for (const [id, { src, dst, spi, reqid: whose }] of there.states) {
    if (whose === REQID && !planned.states.has(id)) steps.push({ do: "delete ipsec state", state: { src, dst, spi } });
  }
  return steps;
}

const isFrom = (step: IpsecStep, address: string | undefined) => "state" in step && step.state.src === address;

function samePolicy(has: XfrmPolicy | undefined, wanted: XfrmPolicy): boolean {
  if (!has || has.priority !== wanted.priority) return false;
  if (has.action === "block" || wanted.action === "block") return has.action === wanted.action;
  return has.action.spi === wanted.action.spi && has.action.reqid === wanted.action.reqid;
}

/** Another key of the ring, which every host receives, stands in for the moment. */
function renew(id: string, state: PlannedState, { states, policies, standIns }: PlannedHosts): IpsecStep[] {
  const standIn = standIns.get(id);
  const policy = [...policies.values()].find(({ dst }) => dst === state.dst);
  const again: IpsecStep = { do: "add ipsec state", state, replaces: true };
  if (!standIn || !policy || states.has(stateId(standIn))) return [again];
  const { src, dst, spi } = standIn;
  return [
    { do: "add ipsec state", state: standIn, replaces: false },
    { do: "set ipsec policy", policy: { ...policy, action: { spi, reqid: REQID } } },
    again,
    { do: "set ipsec policy", policy },
    { do: "delete ipsec state", state: { src, dst, spi } },
  ];
}

/** Without the key. */
export function describeIpsec(step: IpsecStep): string {
  if ("policy" in step) {
    const { action, dst } = step.policy;
    const what = action === "block" ? "drop plaintext" : `encrypt with SPI 0x${action.spi.toString(16)}`;
    return `${step.do} for ${dst === "any" ? "all hosts" : dst}: ${what}`;
  }
  const { src, dst, spi } = step.state;
  return `${step.do} ${src} > ${dst} 0x${spi.toString(16)}`;
}

/** So many states and policies are set in one go: a thousand hosts need five thousand, and the daemon has other work. */
const AT_ONCE = 32;
/** Packets that were on their way by a state when its policy turned to another are sent before it goes. */
const ON_THEIR_WAY_MS = 100;

/** Gives what went wrong: nothing is sent in clear for it, and the rest need not wait. */
export async function performAll(ipsec: Pick<HostIpsec, "perform">, steps: readonly IpsecStep[]): Promise<string[]> {
  const problems: string[] = [];
  let turned = false;
  for (const [index, step] of steps.entries()) {
    const removes = step.do === "delete ipsec state" || (step.do === "add ipsec state" && step.replaces);
    if (removes && turned) {
      await pause(ON_THEIR_WAY_MS);
      turned = false;
    }
    if (step.do === "set ipsec policy") turned = true;
    try {
      ipsec.perform(step);
    } catch (error) {
      problems.push(messageOf(error));
    }
    if (index % AT_ONCE === AT_ONCE - 1) await pause(0);
  }
  return problems;
}

/** The host's IPsec as the daemon last saw or made it. */
export class HostIpsec implements Disposable {
  #xfrm: Xfrm | undefined;
  #states = new Map<string, XfrmState>();
  #policies = new Map<string, XfrmPolicy>();
  /** What is remembered may not be so. */
  #stale = true;
  #noticed = false;
  /** This kernel has none. */
  #absent = false;

  #open(): Xfrm {
    this.#xfrm ??= openXfrm();
    return this.#xfrm;
  }

  /** Whether somebody else changed it since it was read. */
  touched(): boolean {
    if (this.#xfrm?.touched()) {
      this.#noticed = true;
      this.#stale = true;
    }
    return this.#noticed;
  }

  /** What was touched up to now was the reconciler's doing. */
  forget(): void {
    this.#xfrm?.touched();
  }

  /** Undefined where the kernel has none. `fresh`: as the kernel lists it now. */
  read(fresh: boolean): ActualIpsec | undefined {
    if (this.#absent) return undefined;
    if (this.touched() || fresh || this.#stale) {
      try {
        const xfrm = this.#open();
        this.#policies = new Map(xfrm.policies().map((policy) => [policyId(policy), policy]));
        this.#states = new Map(xfrm.states().map((state) => [stateId(state), state]));
        this.#stale = false;
        this.#noticed = false;
      } catch (error) {
        if (errnoOf(error) !== "EPROTONOSUPPORT") throw error;
        this.#absent = true;
        return undefined;
      }
    }
    return { states: this.#states, policies: this.#policies };
  }

  perform(step: IpsecStep): void {
    const xfrm = this.#open();
    // Whatever becomes of it: a half-done change is looked at again.
    const was = this.#stale;
    this.#stale = true;
    switch (step.do) {
      case "add ipsec state": {
        const { state, replaces } = step;
        if (replaces) xfrm.delState(state);
        xfrm.addState({ ...state, reqid: REQID });
        this.#states.set(stateId(state), { ...state, reqid: REQID, sent: 0, packets: 0 });
        break;
      }
      case "delete ipsec state":
        xfrm.delState(step.state);
        this.#states.delete(stateId(step.state));
        break;
      case "set ipsec policy":
        xfrm.setPolicy(step.policy);
        this.#policies.set(policyId(step.policy), step.policy);
        break;
      case "delete ipsec policy":
        xfrm.delPolicy(step.policy);
        this.#policies.delete(policyId(step.policy));
        break;
    }
    this.#stale = was;
  }

  /** Throws unless the kernel drops what this address sends in clear by encrypted networks' tunnels. */
  requireSeal(src: string, port: number): void {
    const sealed = this.#open()
      .policies()
      .some((one) => isOurPolicy(one) && one.action === "block" && one.src === src && one.port === port);
    if (!sealed)
      throw new Error(
        "refusing to create the tunnel of an encrypted network: the IPsec policy that drops plaintext is missing",
      );
  }

  [Symbol.dispose](): void {
    this.#xfrm?.[Symbol.dispose]();
    this.#xfrm = undefined;
  }
}
