/**
 * A host that forwards does so for everybody: whoever is on one of its wires may send to the others through it. Where that was
 * off until our networks needed it, nobody counts on it, and it is to stay so: what no rule lets pass is dropped, by the policy
 * of iptables' own forward chain. That is Docker's way, which every other program that forwards knows: its rules are in that
 * chain. Our devices have theirs there, too (kernel/netfilter/forward-policy.ts).
 *
 * The policy is set once, before forwarding is switched on. An operator who changes it later has decided; only when the whole
 * chain is gone, as after `nft flush ruleset`, it is made again. What we closed is noted until the next boot.
 */
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import type { ForwardPolicy, PolicyFamily } from "../../kernel/netfilter/forward-policy.ts";
import type { NamespacePlan } from "../plan/types.ts";

export const forwardingSysctls: Readonly<Record<PolicyFamily, string>> = {
  ip: "net.ipv4.ip_forward",
  ip6: "net.ipv6.conf.all.forwarding",
};
const families = ["ip", "ip6"] as const;

/** What a host has of it. */
export interface HostForwarding {
  readonly sysctls: Readonly<Record<string, string | undefined>>;
  /** Of iptables' own tables; undefined where it was not looked at. */
  readonly forwarding?: readonly ForwardPolicy[] | undefined;
  /** For which families the host was closed to others when we switched forwarding on. */
  readonly closed?: ReadonlySet<PolicyFamily>;
}

export interface ForwardPolicyStep {
  readonly do: "set forward policy";
  readonly family: PolicyFamily;
  readonly policy: "drop" | "accept";
}

/** Whether the plan switches forwarding on, where it is off. */
export const beginsToForward = (
  plan: Pick<NamespacePlan, "sysctls">,
  sysctls: HostForwarding["sysctls"],
  family: PolicyFamily,
): boolean => {
  const key = forwardingSysctls[family];
  return plan.sysctls[key] === "1" && sysctls[key] === "0";
};

export function diffForwarding(
  plan: Pick<NamespacePlan, "sysctls" | "strangers">,
  { sysctls, forwarding, closed }: HostForwarding,
): ForwardPolicyStep[] {
  if (!plan.strangers || !forwarding) return [];
  return families.flatMap((family): ForwardPolicyStep[] => {
    const there = forwarding.find((one) => one.family === family);
    const ours = closed?.has(family) ?? false;
    if (plan.strangers === "accept") {
      return ours && there?.drops ? [{ do: "set forward policy", family, policy: "accept" }] : [];
    }
    const due = beginsToForward(plan, sysctls, family) || (ours && !there);
    return due && !there?.drops ? [{ do: "set forward policy", family, policy: "drop" }] : [];
  });
}

/** The chains as they are after these steps. */
export function afterwards(
  forwarding: readonly ForwardPolicy[],
  steps: readonly ForwardPolicyStep[],
): readonly ForwardPolicy[] {
  const changed = steps.map(({ family, policy }) => ({
    family,
    drops: policy === "drop",
    passages: forwarding.find((one) => one.family === family)?.passages ?? [],
  }));
  return [...forwarding.filter(({ family }) => !changed.some((one) => one.family === family)), ...changed];
}

/** For which families we closed the host; in a file that is gone with the next boot, as the switches are. */
export class ClosedNote {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  read(): ReadonlySet<PolicyFamily> {
    const words = (readFileIfAny(this.#path) ?? "").trim().split(" ");
    return new Set(families.filter((family) => words.includes(family)));
  }

  write(family: PolicyFamily, isClosed: boolean): void {
    const others = [...this.read()].filter((one) => one !== family);
    writeFileAtomic(this.#path, `${[...others, ...(isClosed ? [family] : [])].join(" ")}\n`, 0o644);
  }
}
