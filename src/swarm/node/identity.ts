/** This node's certificate, its key and the swarm's root: in memory, and on disk in step. */
import { X509Certificate } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { type NodeTLSInfo, NodeTLSInfoSchema } from "#proto/docker/swarmkit/types_pb.js";
import type { Channel } from "../../base/grpc/grpc.ts";
import { identityOf, issuerOf, MANAGER_OU, splitPem, validityOf, verifyChain } from "../ca/certificates.ts";
import { type NodeCredentials, readCredentials, writeCredentials } from "../ca/files.ts";
import { signRequest } from "../ca/possession.ts";
import { nodeConnection } from "../ca/transport.ts";
import { checkRoots, type IssuedCertificate } from "./certificate-client.ts";

export class NodeIdentity {
  #stateDir: string;
  #credentials: NodeCredentials;
  #validity: { readonly certPem: string; readonly notBefore: number; readonly notAfter: number } | undefined;

  constructor(stateDir: string, credentials: NodeCredentials) {
    this.#stateDir = stateDir;
    this.#credentials = credentials;
  }

  /** Undefined when this host has no certificate. */
  static read(stateDir: string): NodeIdentity | undefined {
    const credentials = readCredentials(stateDir);
    return credentials && new NodeIdentity(stateDir, credentials);
  }

  /** Keeps what a join brought. */
  static create(stateDir: string, rootPem: string, issued: IssuedCertificate): NodeIdentity {
    writeCredentials(stateDir, { rootPem, certPem: issued.certPem, keyPem: issued.keyPem });
    const { certPem, keyPem } = issued;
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

  /** Read once for each certificate: it is asked for often. */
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

  /** A renewed certificate; connections opened from now on use it. */
  replaceCertificate({ certPem, keyPem }: IssuedCertificate): void {
    writeCredentials(this.#stateDir, { certPem, keyPem });
    this.#credentials = { ...this.#credentials, certPem, keyPem, identity: identityOf(certPem) };
  }

  /** A new certificate for the same key. */
  extendCertificate(certPem: string): void {
    writeCredentials(this.#stateDir, { certPem });
    this.#credentials = { ...this.#credentials, certPem };
  }

  /** Signs a certificate request with the current key. */
  sign(csr: Uint8Array): Uint8Array {
    return signRequest(csr, this.#credentials.keyPem);
  }

  /** Takes a new root bundle only if this node's own certificate is good under it; says whether it changed. */
  replaceRoot(rootPem: string): boolean {
    if (rootPem === this.rootPem) return false;
    checkRoots(rootPem);
    const reason = verifyChain(this.certPem, rootPem);
    if (reason) throw new Error(`the new root does not fit this node's certificate: ${reason}`);
    writeCredentials(this.#stateDir, { rootPem });
    this.#credentials = { ...this.#credentials, rootPem };
    return true;
  }

  connect(addr: string): Channel {
    return nodeConnection(addr, this.#credentials);
  }

  /** Who signed this node's certificate: while the root is being rotated not yet the trusted root itself. */
  #issuerPem(): string {
    const [leafPem = "", ...intermediates] = splitPem(this.certPem);
    const leaf = new X509Certificate(leafPem);
    const issuer = [...intermediates, ...splitPem(this.rootPem)].find((pem) =>
      leaf.verify(new X509Certificate(pem).publicKey),
    );
    return issuer ?? this.rootPem;
  }

  /**
   * Of the leaf's issuer, not of the trusted root: while the root is rotated the two differ, and a Docker manager that is
   * told of the root orders renewals for ever.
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
