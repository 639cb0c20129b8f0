/** Validates the choices of `skein https enable`. Pure. */
import { X509Certificate } from "node:crypto";
import { invalid, messageOf } from "../../base/errors.ts";
import { isImageReference } from "../../base/image-reference.ts";
import { formatIp, formatSubnet, parseCidr, parseIp } from "../../base/net/address.ts";
import { parseConstraints } from "../manager/deciding/records/constraints.ts";
import type { HttpsOptions } from "./types.ts";

const defaults: HttpsOptions = {
  email: "",
  directory: "https://acme-v02.api.letsencrypt.org/directory",
  directoryCa: "",
  image: "",
  constraints: [],
  trustedProxies: [],
};

export type GivenOptions = { readonly [Name in keyof HttpsOptions]?: HttpsOptions[Name] | undefined };

function trustedProxy(text: string): string {
  const ip = parseIp(text);
  const subnet = parseCidr(text)?.subnet;
  if (ip) return formatIp(ip);
  if (subnet) return formatSubnet(subnet);
  throw invalid(`invalid trusted proxy ${JSON.stringify(text)}: must be an IP address or a subnet`);
}

/** Keeps only the certificates, so that a key in the same file is neither stored nor shown. */
function caCertificates(text: string): string {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  if (text !== "" && blocks.length === 0) throw invalid("the CA's file contains no certificate in PEM");
  try {
    return blocks.map((block) => String(new X509Certificate(block))).join("");
  } catch (error) {
    throw invalid(`the CA's file contains an invalid certificate: ${messageOf(error)}`);
  }
}

/** An option that is not given keeps its stored value. An empty one returns to the default. */
export function mergedOptions(stored: HttpsOptions = defaults, given: GivenOptions): HttpsOptions {
  const { email = stored.email, image = stored.image, constraints = stored.constraints } = given;
  const directory = (given.directory ?? stored.directory) || defaults.directory;
  if (email === "") throw invalid("the CA needs an email address for the account; add --email ADDRESS");
  // The address becomes a file name for lego.
  if (email.length > 200 || !/^\w[\w.+'=-]*@[\w-]+(\.[\w-]+)+$/.test(email))
    throw invalid(`invalid email address ${JSON.stringify(email)}; give --email an address of your own`);
  // RFC 2606. A private CA may have accepted the stored address.
  if (email !== stored.email && /[@.]example(\.(com|net|org))?$/i.test(email))
    throw invalid(`the domain of ${email} is reserved for examples, and CAs refuse it; give an address of your own`);
  if (URL.parse(directory)?.protocol !== "https:")
    throw invalid(`invalid ACME directory ${JSON.stringify(directory)}: must be an https:// URL`);
  if (image !== "" && !isImageReference(image)) throw invalid(`invalid image ${JSON.stringify(image)}`);
  try {
    parseConstraints(constraints);
  } catch (error) {
    throw invalid(`invalid constraint: ${messageOf(error)}`);
  }
  const { href } = new URL(directory);
  return {
    email,
    directory: href,
    // The roots of one CA would make another unreachable.
    directoryCa: caCertificates(given.directoryCa ?? (href === stored.directory ? stored.directoryCa : "")),
    image,
    constraints,
    trustedProxies: (given.trustedProxies ?? stored.trustedProxies).map(trustedProxy),
  };
}
