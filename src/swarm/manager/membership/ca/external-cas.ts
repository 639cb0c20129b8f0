/**
 * The managers' client for external CAs. CAs that sign under the same root are tried in order, and each returned
 * certificate is verified against the request.
 */
import type { ClusterSpec } from "#proto/docker/swarmkit/specs_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import { messageOf } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import { normalPem, type RootCa, rootCsr } from "../../../ca/certificates.ts";
import { crossSignRequest, NotSigned, nodeRequest } from "../../../ca/cfssl.ts";
import { type SigningCaller, callExternalCa, checkReachable, Unreachable } from "../../../ca/external.ts";
import { type IssueRequest, checkCrossSignedRoot, checkIssuedCertificate } from "../../../ca/verify-issued.ts";

const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

/**
 * The URLs of the CAs that sign under this root. A CA without a configured certificate signs under the current root.
 */
export function addressesFor({ caConfig }: ClusterSpec, rootPem: string, presentPem: string): string[] {
  const wanted = normalPem(rootPem);
  return (caConfig?.externalCas ?? [])
    .filter(({ caCert }) => normalPem(caCert.length > 0 ? text(caCert) : presentPem) === wanted)
    .map(({ url }) => url);
}

/** The operations that a root rotation needs from external CAs. */
export interface ExternalCaSource {
  /** Whether at least one CA is reachable and presents a certificate issued by this root. */
  reachable(addresses: readonly string[], rootPem: string): Promise<boolean>;
  /** Returns the next root cross-signed by the current one, as PEM. */
  crossSign(addresses: readonly string[], next: RootCa, presentPem: string): Promise<string>;
}

export class ExternalCas implements ExternalCaSource {
  readonly #credentials: () => { readonly certPem: string; readonly keyPem: string };
  readonly #clock: Clock;
  readonly #log: Logger;

  /** `credentials` returns this manager's current certificate and key. */
  constructor(credentials: () => { certPem: string; keyPem: string }, clock: Clock, log: Logger) {
    this.#credentials = credentials;
    this.#clock = clock;
    this.#log = log;
  }

  async reachable(addresses: readonly string[], rootPem: string): Promise<boolean> {
    const checks = addresses.map(async (address) => {
      try {
        await checkReachable(address, this.#caller(rootPem));
        return true;
      } catch (error) {
        this.#log.warn("an external CA is unreachable or invalid", { address, error: messageOf(error) });
        return false;
      }
    });
    return (await Promise.all(checks)).includes(true);
  }

  async crossSign(addresses: readonly string[], next: RootCa, presentPem: string): Promise<string> {
    const { basicConstraints, cn, csrPem } = await rootCsr(next);
    const body = crossSignRequest(csrPem, cn, basicConstraints);
    return this.#first(addresses, body, presentPem, (given) =>
      checkCrossSignedRoot(given, next.certPem, presentPem, this.#clock.now()),
    );
  }

  /**
   * Returns a node certificate as PEM, without the cross-signed intermediate. Throws `NotSigned` with each CA's reason.
   */
  sign(addresses: readonly string[], request: Omit<IssueRequest, "now">): Promise<string> {
    // During a root rotation, the CA's own server certificate may still come from the old root.
    const roots = request.rootPem + (request.crossing?.oldRootPem ?? "");
    return this.#first(addresses, nodeRequest(request), roots, (given) =>
      checkIssuedCertificate(given, { ...request, now: this.#clock.now() }),
    );
  }

  #caller(rootPem: string): SigningCaller {
    const { certPem, keyPem } = this.#credentials();
    return { certPem, keyPem, rootPem };
  }

  async #first(
    addresses: readonly string[],
    body: string,
    rootPem: string,
    why: (given: string) => Promise<string | undefined> | string | undefined,
  ): Promise<string> {
    const refusals: string[] = [];
    let responded = false;
    for (const address of addresses) {
      try {
        const given = await callExternalCa(address, body, this.#caller(rootPem));
        responded = true;
        const reason = await why(given);
        if (reason === undefined) return given;
        refusals.push(`${address}: the certificate is refused: ${reason}`);
      } catch (error) {
        responded ||= !(error instanceof Unreachable);
        refusals.push(`${address}: ${messageOf(error)}`);
      }
    }
    const reasons = refusals.join("; ");
    throw responded ? new NotSigned(reasons) : new Unreachable(reasons);
  }
}
