/**
 * The part of HAProxy's configuration that asks for passwords. A hash blocks the event loop, and with it the other
 * sites. A correct password is therefore remembered for its address, and wrong ones are limited. Pure.
 */
import { hash } from "node:crypto";
import type { PasswordEntry } from "./htpasswd.ts";
import type { Site } from "./sites.ts";

/** Wrong passwords in a minute from one IPv4 address or IPv6 /64. */
const ADDRESS_FAILURES = 10;
/** After a wrong password from any address, nothing is hashed for this long, so that hashes never run back to back. */
const GAP_MS = 300;
const IN_GAP = `{ int(0),table_idle(last-failure,${GAP_MS}) lt ${GAP_MS} }`;
const ADDRESS = "src,ipmask(32,64)";

const tables = `backend admitted
  stick-table type binary len 32 size 100k expire 1h

backend address-failures
  stick-table type ipv6 size 100k expire 2m store gpc0,gpc0_rate(1m)

backend last-failure
  stick-table type integer size 1 expire 1m
`;

/** Writes every byte as an escape, so that no character has a meaning in the configuration. */
const escaped = (text: string): string => Buffer.from(text).toString("hex").replace(/../g, "\\x$&");

const listName = (users: readonly PasswordEntry[]): string =>
  `users-${hash("sha256", JSON.stringify(users)).slice(0, 16)}`;

const userlist = ([name, users]: [string, readonly PasswordEntry[]]): string =>
  `userlist ${name}\n${users.map((entry) => `  user ${escaped(entry.user)} password '${entry.hash}'\n`).join("")}`;

/** The rules expect the domain in `txn.site`. `page` renders the body of an error response. */
export function passwordConfiguration(sites: readonly Site[], page: (title: string, text: string) => string) {
  const locked = sites.flatMap(({ domain, password }) => (password ? { domain, users: password.users } : []));
  const map = locked.map(({ domain, users }) => `${domain} ${typeof users === "string" ? "closed" : listName(users)}`);
  if (locked.length === 0) return { map, rules: "", sections: [] };
  const lists = new Map(
    locked.flatMap(({ users }) => (typeof users === "string" ? [] : [[listName(users), users] as const])),
  );
  const ask = `http-request return status 401 ${page("401 Unauthorized", "This site needs a password.")} hdr www-authenticate 'Basic realm="Restricted", charset="UTF-8"'`;
  const delay = `http-request return status 429 ${page("429 Too Many Requests", "Too many wrong passwords. Please try again in a minute.")} hdr retry-after 60`;
  const rules = [
    "http-request set-var(txn.users) var(txn.site),map_str(passwords.map)",
    "acl locked var(txn.users) -m found",
    "http-request return status 503 default-errorfiles if { var(txn.users) -m str closed }",
    `${ask} if locked !{ http_auth_type -m str Basic }`,
    'http-request set-var-fmt(txn.login) "%[var(txn.users)] %[src] %[req.fhdr(authorization,1)]" if locked',
    "http-request set-var(txn.login) var(txn.login),sha2(256) if locked",
    "acl admitted var(txn.login),in_table(admitted)",
    `acl exhausted ${ADDRESS},table_gpc0_rate(address-failures) ge ${ADDRESS_FAILURES}`,
    `http-request pause ${GAP_MS + 50}ms if locked !admitted !exhausted ${IN_GAP}`,
    "http-request track-sc0 var(txn.login) table admitted if locked admitted",
    `${delay} if locked !admitted exhausted`,
    `${delay} if locked !admitted ${IN_GAP}`,
    ...lists
      .keys()
      .map(
        (name) =>
          `http-request track-sc0 var(txn.login) table admitted if { var(txn.users) -m str ${name} } !admitted { http_auth(${name}) }`,
      ),
    `http-request track-sc1 ${ADDRESS} table address-failures if locked !admitted`,
    "http-request track-sc2 int(0) table last-failure if locked !admitted",
    "http-request sc-inc-gpc0(1) if locked !admitted",
    `${ask} if locked !admitted`,
    // The service may have a login of its own, and must not learn this one.
    "http-request del-header authorization if locked",
  ];
  return { map, rules: rules.map((rule) => `  ${rule}\n`).join(""), sections: [tables, ...[...lists].map(userlist)] };
}
