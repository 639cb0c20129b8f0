/** Validates a certificate before it reaches the proxies, where a single bad one would fail the whole configuration. */
import { createHash, createPrivateKey, createPublicKey, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { memoize } from "../../base/collections/memo.ts";
import { messageOf } from "../../base/errors.ts";
import type { CertificateFacts } from "./types.ts";

export interface ParsedCertificate {
  /** The chain and the key in their canonical form, without any other text of the input. */
  readonly pem: string;
  readonly facts: CertificateFacts;
  covers(domain: string): boolean;
}

/** Browsers support no other curves in a certificate. */
const curves = ["prime256v1", "secp384r1"];

const pemBlocks = (text: string, type: string): string[] =>
  text.match(new RegExp(`-----BEGIN ${type}-----[A-Za-z0-9+/=\\s]+-----END ${type}-----`, "g")) ?? [];

/** Parses a chain and its key. Returns a clause that says what is wrong otherwise; it never quotes the input. */
export function parseCertificate(text: string): ParsedCertificate | string {
  const keys = pemBlocks(text, "(?:RSA |EC )?PRIVATE KEY");
  const [keyText] = keys;
  if (!keyText || keys.length > 1) return "it must contain exactly one unencrypted private key in PEM";
  try {
    const chain = pemBlocks(text, "CERTIFICATE").map((block) => new X509Certificate(block));
    const [leaf] = chain;
    if (!leaf) return "it contains no certificate in PEM";
    const privateKey = createPrivateKey(keyText);
    if (!["rsa", "ec"].includes(privateKey.asymmetricKeyType ?? "")) return "its key is neither RSA nor ECDSA";
    const curve = privateKey.asymmetricKeyDetails?.namedCurve;
    if (curve && !curves.includes(curve)) return `its key uses the curve ${curve}, but browsers need P-256 or P-384`;
    if (!leaf.checkPrivateKey(privateKey)) return "its key does not belong to its first certificate";
    if (/sha1|md5/i.test(leaf.signatureAlgorithm ?? ""))
      return `it is signed with ${leaf.signatureAlgorithm}, which clients refuse`;
    const cert = chain.map(String).join("");
    const key = String(privateKey.export({ type: "pkcs8", format: "pem" }));
    // OpenSSL refuses weak keys only when it loads them for a server.
    createSecureContext({ cert, key, ciphers: "DEFAULT:@SECLEVEL=2" });
    const facts = {
      serial: leaf.serialNumber,
      issuer: /^CN=(.*)/m.exec(leaf.issuer ?? "")?.[1] ?? "",
      notBefore: leaf.validFromDate.getTime(),
      notAfter: leaf.validToDate.getTime(),
    };
    return { pem: cert + key, facts, covers: (domain) => leaf.checkHost(domain) !== undefined };
  } catch (error) {
    return `it cannot be loaded (${messageOf(error)})`;
  }
}

/** Parses the data of a user's secret, once. */
export const certificateInSecret = memoize((data: Uint8Array) => parseCertificate(Buffer.from(data).toString("utf8")));

/** The thumbprint of an EC account key (RFC 7638), with which any server can answer the account's HTTP-01 challenges. */
export function accountThumbprint(accountKey: string): string {
  const { crv, kty, x, y } = createPublicKey(accountKey).export({ format: "jwk" });
  return createHash("sha256").update(JSON.stringify({ crv, kty, x, y })).digest("base64url");
}
