/** This node's certificate, key and root CA, synchronized between memory and disk. */
import { X509Certificate } from "node:crypto";
import type { Socket } from "node:net";
import { create } from "@bufbuild/protobuf";
import { type NodeTLSInfo, NodeTLSInfoSchema } from "#proto/docker/swarmkit/types_pb.js";
import type { Channel } from "../../base/grpc/grpc.ts";
import { identityOf, issuerOf, keyMatches, MANAGER_OU, splitPem, validityOf, verifyChain } from "../ca/certificates.ts";
import { finishRenewal, type NodeCredentials, readUncheckedCredentials, writeCredentials } from "../ca/files.ts";
import { signRequest } from "../ca/possession.ts";
import { removalKeyOf } from "../ca/removal-proof.ts";
import { type TransferAlpn, transferConnection, nodeConnection } from "../ca/transport.ts";
import { checkRoots, type IssuedCertificate } from "./certificate-client.ts";

export class NodeIdentity {
  #stateDir: string;
  #credentials: NodeCredentials;
  #validity: { readonly certPem: string; readonly notBefore: number; readonly notAfter: number } | undefined;

  constructor(stateDir: string, credentials: NodeCredentials) {
    this.#stateDir = stateDir;
    this.#credentials = credentials;
  }

  /**
   * Reads the identity from disk, or returns undefined if this host has no certificate. The certificate may belong to
   * an earlier key, so check `hasKeyFor` before using it.
   */
  static read(stateDir: string): NodeIdentity | undefined {
    finishRenewal(stateDir);
    const credentials = readUncheckedCredentials(stateDir);
    return credentials && new NodeIdentity(stateDir, credentials);
  }

  /** Stores the credentials obtained by a join. */
  static create(stateDir: string, rootPem: string, issued: IssuedCertificate): NodeIdentity {
    const { certPem, keyPem, unlockKey } = issued;
    writeCredentials(stateDir, { rootPem, certPem, keyPem, unlockKey });
    return new NodeIdentity(stateDir, { rootPem, certPem, keyPem, identity: identityOf(certPem), dataKeys: [] });
  }

  get nodeId(): string {
    return this.#credentials.identity.cn;
  }

  get clusterId(): string {
    return this.#credentials.identity.o;
  }

  get isManager(): boolean {
    return this.#credentials.identity.ou === MANAGER_OU;
  }

  /** The certificate's validity period. It is cached, because it is read often. */
  get validity(): { readonly notBefore: number; readonly notAfter: number } {
    if (this.#validity?.certPem !== this.certPem) {
      this.#validity = { certPem: this.certPem, ...validityOf(this.certPem) };
    }
    const { notBefore, notAfter } = this.#validity;
    return { notBefore, notAfter };
  }

  expired(nowMs: number): boolean {
    return this.validity.notAfter < nowMs;
  }

  get rootPem(): string {
    return this.#credentials.rootPem;
  }

  get certPem(): string {
    return this.#credentials.certPem;
  }

  /** Installs a renewed certificate. New connections use it. */
  replaceCertificate({ certPem, keyPem, unlockKey }: Omit<IssuedCertificate, "nodeId">): void {
    writeCredentials(this.#stateDir, { certPem, keyPem, unlockKey });
    this.#credentials = { ...this.#credentials, certPem, keyPem, identity: identityOf(certPem) };
  }

  /** Installs a new certificate for the current key. */
  extendCertificate(certPem: string): void {
    writeCredentials(this.#stateDir, { certPem });
    this.#credentials = { ...this.#credentials, certPem, identity: identityOf(certPem) };
  }

  hasKeyFor(certPem: string): boolean {
    return keyMatches(certPem, this.#credentials.keyPem);
  }

  /** Signs a certificate request with the current key. */
  sign(csr: Uint8Array): Uint8Array {
    return signRequest(csr, this.#credentials.keyPem);
  }

  removalKey(): Uint8Array {
    return removalKeyOf(this.#credentials.keyPem);
  }

  /** Installs a new root bundle if this node's certificate is valid under it. Returns whether the root changed. */
  replaceRoot(rootPem: string): boolean {
    if (rootPem === this.rootPem) return false;
    checkRoots(rootPem);
    const reason = verifyChain(this.certPem, rootPem);
    if (reason) throw new Error(`the new root does not validate this node's certificate: ${reason}`);
    writeCredentials(this.#stateDir, { rootPem });
    this.#credentials = { ...this.#credentials, rootPem };
    return true;
  }

  connect(addr: string, managerId?: string): Channel {
    return nodeConnection(addr, this.#credentials, managerId);
  }

  dialTransfer(addr: string, alpn: TransferAlpn): Promise<Socket> {
    return transferConnection(addr, alpn, this.#credentials);
  }

  /** The issuer of this node's certificate. During a root rotation it differs from the trusted root. */
  #issuerPem(): string {
    const [leafPem = "", ...intermediates] = splitPem(this.certPem);
    const leaf = new X509Certificate(leafPem);
    const issuer = [...intermediates, ...splitPem(this.rootPem)].find((pem) =>
      leaf.verify(new X509Certificate(pem).publicKey),
    );
    return issuer ?? this.rootPem;
  }

  /**
   * Reports the leaf's issuer, not the trusted root. They differ during a rotation, and a Docker manager that is given
   * the root orders renewals forever.
   */
  tlsInfo(): NodeTLSInfo {
    const { subject, publicKey } = issuerOf(this.#issuerPem());
    return create(NodeTLSInfoSchema, {
      trustRoot: Buffer.from(this.rootPem),
      certIssuerSubject: subject,
      certIssuerPublicKey: publicKey,
    });
  }
}
