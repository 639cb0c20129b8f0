/**
 * Determines the root CA after a change of the cluster spec: the current one, a newly generated one, one that the user
 * supplies with its key, or one whose key only an external CA has. (SwarmKit: manager/controlapi/ca_rotation.go)
 */
import { create } from "@bufbuild/protobuf";
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import type { ClusterSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { type RootCA, RootRotationSchema } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../../base/errors.ts";
import {
  checkKeyKind,
  createRootCa,
  crossSign,
  isIssuedBy,
  keyMatches,
  normalPem,
  type RootCa,
  splitPem,
  validityOf,
} from "../../../ca/certificates.ts";
import { type ExternalCaSource, addressesFor } from "./external-cas.ts";
import { rpcError } from "../../common/errors.ts";

/** A root certificate that the user supplies must remain valid for at least a year. */
const MIN_ROOT_LIFE_MS = 365 * 86_400_000;
const text = (bytes: Uint8Array | undefined) => new TextDecoder().decode(bytes);
const bytes = (value: string) => new TextEncoder().encode(value);
const refuse = (why: string) => rpcError("InvalidArgument", why);

/** The root CA in the spec, with its PEM normalized. An empty key means an external CA. */
function desiredRoot({ caConfig }: ClusterSpec): RootCa | undefined {
  const { signingCaCert, signingCaKey } = caConfig ?? {};
  const certPem = normalPem(text(signingCaCert));
  const keyPem = text(signingCaKey);
  if (text(signingCaCert) === "" && keyPem === "") return undefined;
  if (certPem === "") {
    const missing = "if a signing CA key is provided, the signing CA cert must also be provided";
    throw refuse(text(signingCaCert) === "" ? missing : "invalid root CA: no PEM certificate found");
  }
  return { certPem, keyPem };
}

/** Throws Docker's error if a user-supplied root is invalid or expires too soon. */
function checkRoot({ certPem, keyPem }: RootCa, now: number): void {
  let matches = false;
  try {
    const { notAfter } = validityOf(certPem);
    matches = keyPem === "" || keyMatches(certPem, keyPem);
    if (!matches) throw refuse("certificate key mismatch");
    if (keyPem !== "") checkKeyKind(keyPem);
    if (splitPem(certPem).length > 1) throw refuse("the desired CA certificate cannot contain multiple certificates");
    // Docker accepts a root that another CA has signed, but OpenSSL trusts only chains that end in a self-signed one.
    if (!isIssuedBy(certPem, certPem)) throw new Error("it is not a self-signed CA certificate");
    if (notAfter - now < MIN_ROOT_LIFE_MS) throw refuse("CA certificate expires too soon");
  } catch (error) {
    const why = messageOf(error);
    throw why.startsWith("rpc error") ? error : refuse(`invalid root CA: ${why}`);
  }
}

/**
 * Returns the root CA with a rotation started or cancelled, or unchanged if none is needed. Throws Docker's error if a
 * required external CA is unreachable.
 */
export async function rootAfter(
  cluster: Cluster,
  spec: ClusterSpec,
  now: number,
  authorities: ExternalCaSource,
): Promise<RootCA> {
  const { rootCa } = cluster;
  if (!rootCa) throw rpcError("FailedPrecondition", "the cluster has no root CA");
  const { rootRotation } = rootCa;
  const presentPem = normalPem(text(rootCa.caCert));
  const nextPem = rootRotation && normalPem(text(rootRotation.caCert));
  const lastForcedRotation = spec.caConfig?.forceRotate ?? 0n;
  const desired = desiredRoot(spec);
  const reachable = async (rootPem: string, which: string): Promise<string[]> => {
    const addresses = addressesFor(spec, rootPem, presentPem);
    if (await authorities.reachable(addresses, rootPem)) return addresses;
    throw refuse(
      `there must be at least one valid, reachable external CA corresponding to the ${which} CA certificate`,
    );
  };
  const startRotation = async (next: RootCa, present: readonly string[]): Promise<RootCA> => {
    const crossSignedCaCert = bytes(await crossSignNext(rootCa, next, present, authorities));
    const rotation = { caCert: bytes(next.certPem), caKey: bytes(next.keyPem), crossSignedCaCert };
    return { ...rootCa, rootRotation: create(RootRotationSchema, rotation), lastForcedRotation };
  };

  if (desired) checkRoot(desired, now);
  // The user supplied the external CA's key, so the managers sign from now on.
  const isKeySupplied = desired?.certPem === presentPem && desired.keyPem !== "";
  const present = rootCa.caKey.length > 0 || isKeySupplied ? [] : await reachable(presentPem, "current");
  if (!desired) {
    if (rootCa.lastForcedRotation !== lastForcedRotation) return startRotation(await createRootCa(now), present);
    if (rootRotation && nextPem && rootRotation.caKey.length === 0) await reachable(nextPem, "next");
    return rootCa;
  }
  if (desired.keyPem === "") await reachable(desired.certPem, "desired");
  const caKey = bytes(desired.keyPem);
  // Cancel any rotation in progress. Certificates issued during it stay valid through the cross-signed certificate.
  if (desired.certPem === presentPem) return { ...rootCa, caKey, rootRotation: undefined, lastForcedRotation };
  if (rootRotation && desired.certPem === nextPem) {
    return { ...rootCa, rootRotation: { ...rootRotation, caKey }, lastForcedRotation };
  }
  return startRotation(desired, present);
}

/**
 * Cross-signs the next root with the current one, either locally or through the external CA that has the current key.
 */
async function crossSignNext(
  { caCert, caKey }: RootCA,
  next: RootCa,
  present: readonly string[],
  authorities: ExternalCaSource,
): Promise<string> {
  if (caKey.length > 0) return crossSign(next.certPem, { certPem: text(caCert), keyPem: text(caKey) });
  if (next.keyPem === "") {
    throw refuse("rotating from one external CA to a different external CA is not supported");
  }
  try {
    return await authorities.crossSign(present, next, text(caCert));
  } catch (error) {
    throw rpcError("Internal", `unable to generate a cross-signed certificate for root rotation: ${messageOf(error)}`);
  }
}
