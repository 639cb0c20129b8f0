/** Docker's `insecure-registries` and `registry-mirrors` settings. Pure. */
import { contains, parseCidr, parseIp, isLoopback } from "../../base/net/address.ts";
import { invalid } from "../../base/errors.ts";
import { unbracket } from "../../base/net/host-port.ts";

export interface RegistryRules {
  /** "host" or "host:port" as in image names, or a CIDR. Loopback addresses are always insecure. */
  readonly insecure: readonly string[];
  /** Base URLs, tried in this order before Docker Hub. */
  readonly mirrors: readonly string[];
}

export const noRules: RegistryRules = { insecure: [], mirrors: [] };

/** Validates both lists. As in Docker, insecure registries lose their scheme, and mirrors end with a slash. */
export function parseRules(given: readonly string[], mirrors: readonly string[]): RegistryRules {
  const insecure = given.map((entry) => entry.replace(/^https?:\/\//i, ""));
  for (const entry of insecure) {
    if (entry.includes("://")) throw invalid(`insecure registry ${entry} should not contain '://'`);
    const hostAndPort = /^(?:[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?|\[[0-9a-fA-F:]+\])(?::\d{1,5})?$/;
    if (!parseCidr(entry) && !parseIp(entry) && !hostAndPort.test(entry)) {
      throw invalid(`insecure registry ${entry} is not valid: expected host, host:port or a CIDR`);
    }
  }
  return { insecure, mirrors: mirrors.map(mirrorOf) };
}

function mirrorOf(text: string): string {
  if (!URL.canParse(text)) throw invalid(`invalid mirror: ${JSON.stringify(text)} is not a valid URI`);
  const url = new URL(text);
  if (url.protocol !== "http:" && url.protocol !== "https:") {
    throw invalid(
      `invalid mirror: unsupported scheme ${JSON.stringify(url.protocol.slice(0, -1))} in ${JSON.stringify(text)}`,
    );
  }
  if (url.search || url.hash)
    throw invalid(`invalid mirror: query or fragment at end of the URI ${JSON.stringify(text)}`);
  if (url.username || url.password) throw invalid("invalid mirror: username/password not allowed in URI");
  return url.href.endsWith("/") ? url.href : `${url.href}/`;
}

/**
 * Whether a registry is insecure, judged without resolving its name. `host` is like "name", "name:port" or
 * "[::1]:5000".
 */
export function isInsecure(host: string, rules: RegistryRules): boolean {
  const name = host.replace(/:\d+$/, "");
  if (isLoopback(name) || isInsecureAddress(unbracket(name), rules)) return true;
  return rules.insecure.some((entry) => entry.toLowerCase() === host.toLowerCase());
}

/** Whether an IP address is on the loopback or in one of the insecure subnets. */
export function isInsecureAddress(address: string, { insecure }: RegistryRules): boolean {
  const ip = parseIp(address);
  return ["127.0.0.0/8", "::1/128", ...insecure].some((entry) => {
    const subnet = entry.includes("/") ? parseCidr(entry)?.subnet : undefined;
    return ip !== undefined && subnet?.family === ip.family && contains(subnet, ip);
  });
}
