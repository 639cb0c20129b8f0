/** The pure parts of HTTPS. */
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { test } from "node:test";
import { labelProblem } from "../../../../src/base/labels/validate.ts";
import { claimsOf, domainsOf, REDIRECTS_LABEL } from "../../../../src/base/net/https-labels.ts";
import { serviceWorkload } from "../../../../src/base/policy/identity.ts";
import { judge, serviceSubject } from "../../../../src/base/policy/verdict.ts";
import { coversAddress } from "../../../../src/network/inspect/host-listeners.ts";
import { parseCertificate } from "../../../../src/swarm/https/certificate.ts";
import { usersInSecret } from "../../../../src/swarm/https/htpasswd.ts";
import { legoError } from "../../../../src/swarm/https/lego.ts";
import { mergedOptions } from "../../../../src/swarm/https/options.ts";
import { dnsProblemOf } from "../../../../src/swarm/https/outside.ts";
import { listenerProblem } from "../../../../src/swarm/https/status.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";
import { hashes } from "../../../support/https/passwords.ts";
import { roundCount } from "../../../support/long-form.ts";
import { random } from "../../../support/random.ts";

const LABEL = "skein.https.3000.domains";

test("a label has a port, and domain names with optional paths", () => {
  assert.deepEqual(domainsOf({ [LABEL]: "Shop.example.com., xn--bcher-kva.example,shop.example.com" }), [
    "shop.example.com",
    "xn--bcher-kva.example",
  ]);
  assert.deepEqual(
    claimsOf({ [LABEL]: "*.Example.com, A.example.com./Api/, a.example.com/", [REDIRECTS_LABEL]: "b.example" }),
    [
      { domain: "*.example.com", path: "", port: 3000 },
      { domain: "a.example.com", path: "/Api", port: 3000 },
      { domain: "a.example.com", path: "", port: 3000 },
      { domain: "b.example", path: "", port: 3000, redirect: "a.example.com" },
    ],
  );
  assert.match(labelProblem("service", { [REDIRECTS_LABEL]: "b.example/a" }) ?? "", /only whole domains/);
  assert.match(labelProblem("service", { "skein.https.pasword": "a" }) ?? "", /did you mean skein.https.password/);
  const refused = {
    "": /must be domain names/,
    localhost: /must be domain names/,
    "192.0.2.1": /must be domain names/,
    "https://a.example.com": /without a scheme/,
    "a.example.com\n": /must be domain names/,
    "a.example.com b.example.com": /separated by commas/,
    "*.com": /whole first part/,
    "a*.example.com": /whole first part/,
    "*.*.example.com": /whole first part/,
    "a.example.com:443/api": /without a scheme or port/,
    ...Object.fromEntries(
      ["/*", "/a?b", "//a", "/a/../b", "/a b", "/a#", "/%[src]", "/ü", "/a".repeat(101)].map((path) => [
        `a.example.com${path}`,
        /a path is a prefix/,
      ]),
    ),
    "bücher.example": /xn--/,
    "\u212a.example": /xn--/,
  };
  for (const [text, message] of Object.entries(refused))
    assert.match(labelProblem("service", { [LABEL]: text }) ?? "", message, text);
  for (const port of ["", "0.", "65536.", "80/udp.", "80-81."])
    assert.match(
      labelProblem("service", { [`skein.https.${port}domains`]: "a.example.com" }) ?? "",
      /needs the TCP port/,
    );
});

test("no generated label gives a domain that could be more than one word of a configuration or a path", () => {
  const pick = random(1);
  const pieces = [
    "a",
    "Z",
    "example",
    ".",
    ".com",
    "a.com",
    "a.com/",
    "*.",
    "-",
    ",",
    " ",
    "\n",
    "\t",
    "#",
    "/",
    "\\",
    "'",
    "%[",
    "$",
    "*",
    "\0",
    "!",
    "9",
  ];
  let accepted = 0;
  for (let round = 0; round < roundCount(20_000, 1_000_000); round++) {
    const labels = { [LABEL]: Array.from({ length: 1 + pick(5) }, () => pieces[pick(pieces.length)]).join("") };
    const domains = domainsOf(labels);
    assert.equal(domains.length > 0, labelProblem("service", labels) === undefined);
    for (const { domain, path } of claimsOf(labels))
      assert.match(domain + path, /^(\*\.)?[a-z0-9]([a-z0-9-]|\.(?!\.))*[a-z0-9](\/[\w.-]+)*$/);
    accepted += domains.length;
  }
  assert.ok(accepted > 100);
});

test("a certificate is reduced to its chain and key, and an error never quotes it", async () => {
  const [own, other, weak] = [
    await selfSigned(["a.example"]),
    await selfSigned(["a.example"]),
    await selfSigned(["a.example"], { rsaBits: 1024 }),
  ];
  const parsed = parseCertificate(`comment\r\n${own.key.replaceAll("\n", "\r\n")}text\n${own.cert}${other.cert}`);
  assert.equal(typeof parsed === "object" && parsed.pem, own.cert + other.cert + own.key);
  const keyOnCurve = (namedCurve: string) =>
    generateKeyPairSync("ec", { namedCurve }).privateKey.export({ type: "pkcs8", format: "pem" });
  const refused = [
    [own.cert, /exactly one unencrypted private key/],
    [own.pem + other.key, /exactly one/],
    [own.pem.replaceAll("PRIVATE", "ENCRYPTED PRIVATE"), /unencrypted/],
    [own.key, /no certificate/],
    [other.cert + own.pem, /does not belong to its first certificate/],
    [own.pem.replace(/\n.{8}/, "\n"), /cannot be loaded/],
    [own.cert + keyOnCurve("secp256k1"), /curve secp256k1/],
    [own.cert + keyOnCurve("P-521"), /curve secp521r1/],
    [own.cert + keyOnCurve("P-384"), /does not belong/],
    [weak.pem, /key too small/],
    [(await selfSigned(["a.example"], { hash: "SHA-1" })).pem, /signed with ecdsa-with-SHA1/],
  ] as const;
  for (const [text, message] of refused) {
    assert.match(String(parseCertificate(text)), message);
    assert.doesNotMatch(String(parseCertificate(text)), /[\w+/]{30}/);
  }
});

test("a domain admits only the proxy, to its port, on the proxy's network, and changes no other network", () => {
  const proxyNetwork = {
    name: "skein-https",
    labels: { "skein.policy.default": "deny", "skein.https.network": "true" },
  };
  const verdict = (labels: object, caller: string, port: number, network: typeof proxyNetwork | undefined) =>
    judge({
      caller: serviceWorkload(caller),
      callee: serviceSubject("web", { [LABEL]: "a.example.com", ...labels }),
      network: network ?? { name: "own", labels: {} },
      port: { protocol: "tcp", port },
    }).verdict;
  for (const labels of [
    {},
    { "skein.policy.from": "*" },
    { "skein.policy.from": "none", "skein.policy.mode": "audit" },
  ]) {
    const calls = [
      ["skein-https", 3000],
      ["skein-https", 3001],
      ["other", 3000],
    ] as const;
    assert.deepEqual(
      calls.map(([caller, port]) => verdict(labels, caller, port, proxyNetwork)),
      ["allowed", "refused", "refused"],
    );
  }
  assert.equal(verdict({}, "other", 3001, undefined), "allowed");
  assert.equal(verdict({ "skein.policy.from": "none" }, "skein-https", 3000, undefined), "refused");
});

test("a domain is ready if one address reaches the proxies and none another server", () => {
  const problem = (answers: Record<string, "proxy" | "other" | "none">) =>
    dnsProblemOf("a", new Map(Object.entries(answers)));
  assert.equal(problem({ "192.0.2.1": "proxy", "192.0.2.2": "none" }), undefined);
  assert.match(problem({ "192.0.2.1": "proxy", "2001:db8::1": "other" }) ?? "", /2001:db8::1, where another server/);
  assert.match(problem({ "192.0.2.1": "none" }) ?? "", /nothing answers on port 80/);
  assert.match(problem({}) ?? "", /no address/);
});

test("a service that the proxy cannot reach gets the remedy", () => {
  const problem = (address: string, port: number) => listenerProblem([{ address, port }], "10.0.1.5", 3000) ?? "";
  assert.deepEqual([problem("::", 3000), problem("10.0.1.5", 3000)], ["", ""]);
  assert.match(problem("10.0.2.7", 3000), /only on 10\.0\.2\.7:3000.*HOSTNAME=0\.0\.0\.0/);
  assert.match(problem("0.0.0.0", 80), /listens on port 80, not on 3000/);
});

test("lego's output is reduced to the CA's error", () => {
  const output = `2027/01/02 10:00:00 [INFO] [a] acme: Trying to solve HTTP-01
2027/01/02 10:00:01 Could not obtain certificates:
\terror: one or more domains had a problem:
[a] invalid authorization: acme: error: 400 :: urn:ietf:params:acme:error:dns :: no address
`;
  assert.equal(legoError(output), "acme: error: 400 :: urn:ietf:params:acme:error:dns :: no address");
});

test("a published port hides only the sockets at its addresses", () => {
  const cases = [
    [undefined, "127.0.0.1", true],
    [["0.0.0.0"], "192.0.2.1", true],
    [["192.0.2.0/24"], "0.0.0.0", true],
    [["192.0.2.1"], "::", true],
    [["192.0.2.1"], "127.0.0.53", false],
    [["0.0.0.0"], "::1", false],
    [[], "0.0.0.0", false],
  ] as const;
  for (const [published, bound, wanted] of cases)
    assert.equal(coversAddress(published, bound), wanted, `${published} ${bound}`);
});

test("an email address at a domain for examples is refused, unless it is the stored one", () => {
  for (const email of ["ops@example.com", "ops@mail.Example.ORG", "ops@example.net", "ops@shop.example"])
    assert.throws(() => mergedOptions(undefined, { email }), /reserved for examples/, email);
  for (const email of ["ops@myexample.com", "example.com@shop.test", "ops@example.com.au"])
    assert.equal(mergedOptions(undefined, { email }).email, email);
  const stored = { ...mergedOptions(undefined, { email: "ops@shop.test" }), email: "ops@example.com" };
  assert.deepEqual(mergedOptions(stored, {}), stored);
});

test("a password file has cheap hashes, however it was saved, and an error never quotes it", () => {
  const parse = (text: string, encoding?: BufferEncoding) => usersInSecret(Buffer.from(text, encoding));
  const { bcrypt, sha256, sha512 } = hashes;
  assert.deepEqual(parse(`\ufeffann:${bcrypt}\r\n\r\n# comment\r\nbob:${sha256}:comment\r\n`), [
    { user: "ann", hash: bcrypt },
    { user: "bob", hash: sha256 },
  ]);
  const refused = [
    ["ann:sesame", /line 1 has neither.*htpasswd -nB/],
    ["\nsesame", /line 2 is not USER:HASH/],
    ["ann:$apr1$sesame12$0123456789012345678901", /neither/],
    ["ann:{SHA}sesame", /neither/],
    [`ann:${bcrypt}'`, /neither/],
    [`ann:${bcrypt.replace("$05$", () => "$11$")}`, /cost above 10; create/],
    [`ann:${sha512.replace("20000", "20001")}`, /more than 20000 rounds/],
    [`ann:${bcrypt}\nann:${sha256}`, /line 2 repeats a user/],
    ["# sesame", /no user/],
    [Array.from({ length: 101 }, (_, index) => `u${index}:${bcrypt}`).join("\n"), /more than 100 users/],
  ] as const;
  for (const [text, message] of refused) {
    assert.match(String(parse(text)), message);
    assert.doesNotMatch(String(parse(text)), /sesame/);
  }
  assert.match(String(parse(`\ufeffann:${bcrypt}`, "utf16le")), /in UTF-8/);
});
