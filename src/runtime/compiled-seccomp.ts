/**
 * Cache of compiled seccomp filters. crun compiles the profile to BPF for every container, which takes 10 ms, a third of
 * `crun create`. Most containers share a few profiles, so the filter that crun compiled for the first one is passed unchanged to the
 * others in the annotation that crun(1) documents. The cache is in memory only, because a newer libseccomp knows more system calls.
 */
import { existsSync, readFileSync } from "node:fs";
import type { OciSpec } from "./spec/oci.ts";

const ANNOTATION = "run.oci.seccomp_bpf_data";
/** The kernel's limit, BPF_MAXINSNS. */
const MAX_INSTRUCTIONS = 4_096;
/** sizeof(struct sock_filter). */
const INSTRUCTION_BYTES = 8;
/** Users can supply any number of profiles, so the cache is bounded. */
const MAX_PROFILES = 32;

export class CompiledSeccomp {
  /** Filters by profile, in LRU order. */
  readonly #programs = new Map<string, string>();

  /** Adds the cached filter to the spec, if there is one. */
  with(spec: OciSpec): OciSpec {
    const profile = keyOf(spec);
    const program = this.#programs.get(profile);
    if (program === undefined) return spec;
    this.#programs.delete(profile);
    this.#programs.set(profile, program);
    return { ...spec, annotations: { [ANNOTATION]: program, ...spec.annotations } };
  }

  /** Caches the filter of a container that crun has created. `state` is crun's state directory for that container. */
  learn(spec: OciSpec, state: string): void {
    if (spec.annotations?.[ANNOTATION] !== undefined) return;
    const profile = keyOf(spec);
    const path = `${state}/seccomp.bpf`;
    if (profile === "" || !existsSync(path)) return;
    const program = this.#programs.get(profile) ?? readProgram(path);
    if (program === undefined) return;
    this.#programs.set(profile, program);
    const [oldest] = this.#programs.keys();
    if (this.#programs.size > MAX_PROFILES && oldest !== undefined) this.#programs.delete(oldest);
  }
}

const keyOf = ({ linux: { seccomp } }: OciSpec): string => (seccomp ? JSON.stringify(seccomp) : "");

function readProgram(path: string): string | undefined {
  try {
    const data = readFileSync(path);
    const isWhole =
      data.length > 0 && data.length % INSTRUCTION_BYTES === 0 && data.length <= MAX_INSTRUCTIONS * INSTRUCTION_BYTES;
    return isWhole ? data.toString("base64") : undefined;
  } catch {
    // The container may have exited already.
    return undefined;
  }
}
