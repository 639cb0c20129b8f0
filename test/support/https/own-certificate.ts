/** Self-signed certificates for domains. */
import "reflect-metadata";
import { KeyObject, randomBytes } from "node:crypto";
import * as x509 from "@peculiar/x509";

export async function selfSigned(
  domains: readonly string[],
  { from = Date.now() - 3_600_000, days = 90, rsaBits = 0, hash = "SHA-256" } = {},
): Promise<{ cert: string; key: string; pem: string }> {
  const ecdsa = { name: "ECDSA", namedCurve: "P-256", hash };
  const rsa = {
    name: "RSASSA-PKCS1-v1_5",
    hash,
    modulusLength: rsaBits,
    publicExponent: Uint8Array.of(1, 0, 1),
  };
  const signingAlgorithm = rsaBits ? rsa : ecdsa;
  const keys = await crypto.subtle.generateKey(signingAlgorithm, true, ["sign", "verify"]);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: `1${randomBytes(8).toString("hex").slice(1)}`,
    name: "CN=own CA",
    notBefore: new Date(from),
    notAfter: new Date(from + days * 86_400_000),
    keys,
    signingAlgorithm,
    extensions: [new x509.SubjectAlternativeNameExtension(domains.map((value) => ({ type: "dns" as const, value })))],
  });
  const cert = `${certificate.toString("pem")}\n`;
  const key = String(KeyObject.from(keys.privateKey).export({ type: "pkcs8", format: "pem" }));
  return { cert, key, pem: cert + key };
}
