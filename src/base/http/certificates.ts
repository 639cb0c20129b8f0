/**
 * TLS contexts for outgoing requests: the system's CAs, plus the CAs and client certificates in Docker's directory for the
 * host. Changed files take effect with the next request.
 */
import { readFileSync, statSync } from "node:fs";
import { createSecureContext, rootCertificates, type SecureContext } from "node:tls";
import { errnoOf, invalid, messageOf } from "../errors.ts";
import { namesIn } from "../storage/file.ts";

/** Docker's certificate directory. Each registry has a subdirectory named HOST or HOST:PORT, as in image names. */
export const CERTS_DIR = "/etc/docker/certs.d";

/** Locations of the system's CA bundle. As in Go, the first that exists is used. */
const bundles = [
  "/etc/ssl/certs/ca-certificates.crt",
  "/etc/pki/tls/certs/ca-bundle.crt",
  "/etc/ssl/ca-bundle.pem",
  "/etc/pki/tls/cacert.pem",
  "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
  "/etc/ssl/cert.pem",
];

interface Known {
  /** Paths and modification times of the source files. */
  readonly state: string;
  readonly context: SecureContext;
}
const contexts = new Map<string, Known>();

const stateOf = (path: string): string | undefined => {
  const stat = statSync(path, { throwIfNoEntry: false });
  return stat && `${path} ${stat.mtimeMs} ${stat.ino} ${stat.size}`;
};

/** The file names in a host's directory; empty if it has none. */
function filesFor(dir: string): string[] {
  return namesIn(dir).sort();
}

/**
 * Returns the TLS context for a host. It is cached until a file changes, because loading a CA bundle takes 50 ms.
 * `host` includes the port unless it is 443.
 */
export function secureContextFor(host: string, certsDir = CERTS_DIR): SecureContext {
  // An image name may include port 443, which its URL omits.
  const dirs = [`${certsDir}/${host}`, `${certsDir}/${host}:443`];
  const dir = dirs.find((candidate) => filesFor(candidate).length > 0) ?? `${certsDir}/${host}`;
  const names = filesFor(dir);
  const bundle = [process.env.SSL_CERT_FILE ?? "", ...bundles].find((path) => path !== "" && stateOf(path));
  const state = [bundle ?? "", ...names.map((name) => `${dir}/${name}`)].map(stateOf).join("\n");
  // Hosts without their own files share one context.
  const key = names.length > 0 ? dir : "";
  const known = contexts.get(key);
  if (known?.state === state) return known.context;
  const context = build(dir, names, bundle);
  contexts.set(key, { state, context });
  return context;
}

function build(dir: string, names: readonly string[], bundle: string | undefined): SecureContext {
  const read = (name: string) => readFileSync(`${dir}/${name}`);
  const authorities = names.filter((name) => name.endsWith(".crt")).map(read);
  for (const name of names.filter((file) => file.endsWith(".key"))) {
    const cert = name.replace(/key$/, "cert");
    if (!names.includes(cert)) throw invalid(`missing client certificate ${cert} for key ${name} in ${dir}`);
  }
  const certs = names.filter((name) => name.endsWith(".cert"));
  for (const name of certs) {
    const key = name.replace(/cert$/, "key");
    if (names.includes(key)) continue;
    throw invalid(
      `missing key ${key} for client certificate ${name} in ${dir}. CA certificates must use the extension .crt`,
    );
  }
  try {
    return createSecureContext({
      ca: [...(bundle ? [readFileSync(bundle)] : rootCertificates), ...authorities],
      // Like Go, trust an intermediate or the server's own certificate, not only a self-signed root.
      allowPartialTrustChain: true,
      ...(certs.length > 0 && { cert: certs.map(read), key: certs.map((name) => read(name.replace(/cert$/, "key"))) }),
    });
  } catch (error) {
    throw invalid(`the certificates in ${names.length > 0 ? dir : bundle} cannot be used: ${messageOf(error)}`);
  }
}

const unknown = new Set([
  "DEPTH_ZERO_SELF_SIGNED_CERT",
  "SELF_SIGNED_CERT_IN_CHAIN",
  "UNABLE_TO_GET_ISSUER_CERT",
  "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
  "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
]);

/** Returns what is wrong if the peer's certificate has an unknown issuer. Node appends advice about its own command line. */
export const unknownAuthority = (error: unknown): string | undefined =>
  unknown.has(errnoOf(error) ?? "") ? messageOf(error).split(";")[0] : undefined;

/** Rewrites TLS errors to the messages that users know from Docker, and adds what to do. */
export function explainTls(error: Error, host: string): Error {
  // OpenSSL's format for a peer's alert: "…:tls alert bad certificate:…:SSL alert number 42".
  const [, alert] = /:(?:ssl|tls)[^:]* alert ([a-z ]+):/.exec(error.message) ?? [];
  if (alert !== undefined) {
    const hint = /certificate|unknown ca/.test(alert)
      ? `; put the client certificate in ${CERTS_DIR}/${host}/client.cert, with client.key`
      : "";
    return new Error(`remote error: tls: ${alert}${hint}`, { cause: error });
  }
  const what = unknownAuthority(error);
  if (what === undefined) return error;
  return new Error(
    `tls: failed to verify certificate: x509: certificate signed by unknown authority (${what}); ` +
      `put the CA certificate in ${CERTS_DIR}/${host}/ca.crt or among the system's certificates`,
    { cause: error },
  );
}
