/** Applies `to` labels to the DNS queries that a sandbox's resolver forwards, and learns the addresses of allowed names. */
import { decode, encode } from "dns-packet";
import { Emitter } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { canonicalName, matchesName } from "../../base/policy/destinations.ts";
import { workloadName } from "../../base/policy/identity.ts";
import { mayResolve, type PolicyVerdict } from "../../base/policy/verdict.ts";
import type { Core } from "../core.ts";
import type { Forward } from "../dns/resolver/types.ts";
import { codeReply, NXDOMAIN, parse } from "../dns/resolver/wire.ts";
import type { SandboxState } from "../state.ts";
import { LearnedAddresses } from "./learned.ts";
import { hasEgressRules, sandboxSubject } from "./members.ts";

/** An outside name that a sandbox has queried. */
export interface OutsideLookup {
  readonly sandboxId: string;
  readonly name: string;
  readonly verdict: PolicyVerdict["verdict"];
  readonly addresses: readonly string[];
}

const SAVE_DELAY_MS = 200;

/** The addresses of `name` in a response, following CNAMEs. Records for other names are ignored. */
export function addressesIn(response: Buffer, name: string): { address: string; ttl: number }[] {
  try {
    const { answers = [] } = decode(response);
    const names = new Set([name]);
    for (const known of names) {
      for (const one of answers) {
        if (one.type === "CNAME" && canonicalName(one.name) === known) names.add(canonicalName(one.data));
      }
    }
    return answers.flatMap((one) =>
      (one.type === "A" || one.type === "AAAA") && names.has(canonicalName(one.name))
        ? { address: one.data, ttl: one.ttl ?? 0 }
        : [],
    );
  } catch {
    return [];
  }
}

export class OutsideNames {
  /** Emitted for the sandboxes that have egress rules or are in audit mode, and for those that `isWatched` selects. */
  readonly lookups: Emitter<OutsideLookup>;
  isWatched: (sandbox: SandboxState) => boolean = () => false;
  readonly learned: LearnedAddresses;
  readonly #core: Core;
  /** Resolves when the kernel has all addresses learned so far. */
  #applied: Promise<unknown> = Promise.resolve();
  #cancelSave: (() => void) | undefined;

  constructor(core: Core) {
    this.#core = core;
    this.lookups = new Emitter((error) => core.log.error("DNS lookup listener failed", { error }));
    this.learned = new LearnedAddresses(core.clock, core.store.learnedAddresses(), () => this.#changed());
  }

  /** `isTrusted`: the query leaves from the host's namespace, where the container cannot forge the response. */
  forward(sandbox: SandboxState, query: Buffer, isTrusted: boolean, upstream: () => Promise<Buffer>): Promise<Buffer> {
    const learns = hasEgressRules(sandbox) || sandboxSubject(sandbox).policy.audit;
    if (!learns && !this.isWatched(sandbox)) return upstream();
    return this.#judged(sandbox, query, learns && isTrusted, upstream);
  }

  async #judged(sandbox: SandboxState, query: Buffer, learns: boolean, upstream: () => Promise<Buffer>) {
    const { workload, policy } = sandboxSubject(sandbox);
    const parsed = parse(query);
    const name = parsed.kind === "question" ? parsed.question.name : "";
    const verdict = mayResolve(policy, name) ? "allowed" : policy.audit ? "audited" : "refused";
    // Not REFUSED, which musl retries until its timeout.
    const response = verdict === "refused" ? codeReply(query, NXDOMAIN) : await upstream();
    const found = addressesIn(response, name);
    const isNamed = namesOf(sandbox).some((pattern) => matchesName(pattern, name));
    // In audit mode every name is learned, so that enforcing the suggested labels closes no connection.
    if (learns && (isNamed || policy.audit)) {
      const service = workloadName(workload);
      const added = found.filter(({ address, ttl }) => this.learned.add({ service, name, address }, ttl));
      if (added.length > 0) this.#changed();
      if (isNamed) await this.#applied;
    }
    this.lookups.emit({ sandboxId: sandbox.id, name, verdict, addresses: found.map(({ address }) => address) });
    return response;
  }

  /** Resolves the exact names of a running task's labels, which it may have resolved before it had them. */
  async prefetch(sandbox: SandboxState, forward: Forward): Promise<void> {
    const service = workloadName(sandboxSubject(sandbox).workload);
    const names = new Set(namesOf(sandbox).filter((name) => !name.startsWith("*.")));
    const lookUp = async (name: string, type: "A" | "AAAA") => {
      const query = encode({ type: "query", flags: RECURSION_DESIRED, questions: [{ name, type }] });
      const found = addressesIn(await forward(query), name);
      if (found.filter(({ address, ttl }) => this.learned.add({ service, name, address }, ttl)).length > 0)
        this.#changed();
    };
    await Promise.all([...names].flatMap((name) => [lookUp(name, "A"), lookUp(name, "AAAA")]));
    await this.#applied;
  }

  #changed(): void {
    const { clock, log } = this.#core;
    this.#applied = this.#core
      .settle(["host"], "tables")
      .catch((error) => log.error("failed to update the addresses of allowed DNS names", { error: messageOf(error) }));
    this.#cancelSave ??= clock.after(SAVE_DELAY_MS, () => this.#save());
  }

  #save(): void {
    this.#cancelSave?.();
    this.#cancelSave = undefined;
    try {
      this.#core.store.saveLearnedAddresses(this.learned.all());
    } catch (error) {
      this.#core.log.warn("failed to save the addresses of allowed DNS names; a restart would forget them", {
        error: messageOf(error),
      });
    }
  }

  close(): void {
    if (this.#cancelSave) this.#save();
    this.learned.close();
  }
}

const RECURSION_DESIRED = 0x0100;

const namesOf = (sandbox: SandboxState): string[] =>
  sandboxSubject(sandbox).policy.to.flatMap(({ peers }) =>
    peers.flatMap((peer) => (peer.kind === "name" ? peer.pattern : [])),
  );
