/**
 * Decides the policy of iptables' FORWARD chains, and which of them need a jump to `DOCKER-USER`.
 *
 * Enabling IP forwarding turns the host into a router between all of its links. If forwarding was off before Skein
 * needed it, nothing relies on that, so the policy of iptables' FORWARD chain is set to DROP. Docker does the same, and
 * other forwarding programs therefore add their rules to that chain. So does Skein
 * (kernel/netfilter/forward-policy.ts).
 *
 * The policy is set once, before forwarding is enabled. A later change by the operator is respected. The chain is
 * recreated only if it is gone entirely, as after `nft flush ruleset`. A marker file records the change until the next
 * boot.
 */
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import {
  forwardChainOf,
  type ForwardChain,
  type ForwardPolicy,
  type UserJump,
} from "../../kernel/netfilter/forward-policy.ts";
import { type PolicyFamily, policyFamilies as families } from "../../kernel/netfilter/iptables.ts";
import type { NamespacePlan } from "../plan/types.ts";

export const forwardingSysctls: Readonly<Record<PolicyFamily, string>> = {
  ip: "net.ipv4.ip_forward",
  ip6: "net.ipv6.conf.all.forwarding",
};

/** The host's forwarding state. */
export interface HostForwarding {
  readonly sysctls: Readonly<Record<string, string | undefined>>;
  /** The state of iptables' FORWARD chains; undefined if they were not read. */
  readonly forwarding?: readonly ForwardPolicy[] | undefined;
  /** The families for which Skein set the DROP policy when it enabled forwarding. */
  readonly closed?: ReadonlySet<PolicyFamily>;
  /** The chains that need a jump to `DOCKER-USER` at their top. */
  readonly withoutJump?: readonly UserJump[];
}

/** The chain in which other programs put their rules: the legacy one where it is in use. */
const mainChain = (forwarding: readonly ForwardPolicy[], family: PolicyFamily): ForwardPolicy | undefined =>
  forwarding.find((chain) => chain.family === family && chain.isLegacy) ??
  forwarding.find((chain) => chain.family === family);

const isSameChain = (a: ForwardChain, b: ForwardChain): boolean => a.family === b.family && a.isLegacy === b.isLegacy;

/**
 * Returns the FORWARD chains that need a jump to `DOCKER-USER`. Like Docker, Skein moves the jump to the top when it
 * starts. Rules that are inserted later stay ahead of it, because some programs would put theirs back each time.
 */
export function chainsWithoutJump(forwarding: readonly ForwardPolicy[], isStarting: boolean): ForwardChain[] {
  const absent = families.flatMap((family) => (mainChain(forwarding, family) ? [] : { family }));
  return [
    ...absent,
    ...forwarding.filter(({ jump }) => (isStarting ? jump !== 0 : jump === undefined)).map(forwardChainOf),
  ];
}

export interface ForwardPolicyStep extends ForwardChain {
  readonly do: "set forward policy";
  readonly policy: "drop" | "accept";
}

/** Whether the plan enables forwarding that is currently off. */
export const beginsToForward = (
  plan: Pick<NamespacePlan, "sysctls">,
  sysctls: HostForwarding["sysctls"],
  family: PolicyFamily,
): boolean => {
  const key = forwardingSysctls[family];
  return plan.sysctls[key] === "1" && sysctls[key] === "0";
};

export function diffForwarding(
  plan: Pick<NamespacePlan, "sysctls" | "forwardPolicy">,
  { sysctls, forwarding, closed }: HostForwarding,
): ForwardPolicyStep[] {
  if (!plan.forwardPolicy || !forwarding) return [];
  return families.flatMap((family): ForwardPolicyStep[] => {
    const existing = mainChain(forwarding, family);
    const chain = forwardChainOf(existing ?? { family });
    const ours = closed?.has(family) ?? false;
    if (plan.forwardPolicy === "accept") {
      return ours && existing?.drops ? [{ do: "set forward policy", ...chain, policy: "accept" }] : [];
    }
    const due = beginsToForward(plan, sysctls, family) || (ours && !existing);
    return due && !existing?.drops ? [{ do: "set forward policy", ...chain, policy: "drop" }] : [];
  });
}

/** Returns the chains' state after these steps. */
export function afterwards(
  forwarding: readonly ForwardPolicy[],
  steps: readonly ForwardPolicyStep[],
): readonly ForwardPolicy[] {
  const changed = steps.map((step) => ({
    ...(forwarding.find((chain) => isSameChain(chain, step)) ?? { ...forwardChainOf(step), acceptRules: [] }),
    drops: step.policy === "drop",
  }));
  return [
    ...forwarding.filter((chain) => !changed.some((changedChain) => isSameChain(changedChain, chain))),
    ...changed,
  ];
}

/** Records the families for which Skein set the DROP policy, in a file that disappears at reboot, like the sysctls. */
export class DropPolicyMarker {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  read(): ReadonlySet<PolicyFamily> {
    const words = (readFileIfAny(this.#path) ?? "").trim().split(" ");
    return new Set(families.filter((family) => words.includes(family)));
  }

  write(family: PolicyFamily, isClosed: boolean): void {
    const others = [...this.read()].filter((marked) => marked !== family);
    writeFileAtomic(this.#path, `${[...others, ...(isClosed ? [family] : [])].join(" ")}\n`, 0o644);
  }
}
