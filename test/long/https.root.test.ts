/** HTTPS on three managers, with Pebble, lego, HAProxy and Chromium. The tests build on each other. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { gunzipSync } from "node:zlib";
import { packageRoot } from "../../src/base/installation.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import type { DomainStatus } from "../../src/swarm/https/types.ts";
import { Browser, consoleFor } from "../support/browser.ts";
import { cable, ensureDaemon, killDaemon } from "../support/faults.ts";
import { type Pebble, serveNames, startPebble } from "../support/https/authority.ts";
import { skeinOk, trySkein, Visitor } from "../support/https/client.ts";
import { httpsArchive, SITE_IMAGE } from "../support/https/images.ts";
import { duringRequests } from "../support/https/load.ts";
import { selfSigned } from "../support/https/own-certificate.ts";
import { hashes, PASSWORD } from "../support/https/passwords.ts";
import { ManagerLab, managerNames as nodes } from "../support/manager-lab.ts";
import { consistently, despiteErrors, eventually } from "../support/wait.ts";

const SHOP = "shop.example.com";
const held = new AsyncDisposableStack();
const scratch = held.adopt(mkdtempSync(join(tmpdir(), "skein-https-")), removeTree);
const records = new Map<string, string[]>();
let lab: ManagerLab;
let pebble: Pebble;
let visitor: Visitor;
let serial: string;

const docker = (...args: string[]) => lab.ok("m1", ...args);
const skein = (...args: string[]) => skeinOk(lab, "m1", ...args);
const enable = (...flags: string[]) => trySkein(lab, "m1", "https", "enable", "--email", "ops@shop.test", ...flags);
const update = (...args: string[]) => ["service", "update", "--detach", "--no-resolve-image", ...args];
const create = (name: string, ...args: string[]) => [
  "service",
  "create",
  "-d",
  "--no-resolve-image",
  "--name",
  name,
  ...args,
];
const pointTo = (domain: string, ...hosts: string[]) =>
  records.set(
    domain,
    hosts.map((host) => lab.host(host).address),
  );
const setDomains = (host: string, ...more: string[]) =>
  lab.ok(host, ...update("--label-add", `skein.https.3000.domains=${[SHOP, ...more]}`, "shop_api"));
const statusOf = async (domain: string): Promise<DomainStatus> =>
  JSON.parse(await skein("https", "ls", "--json")).domains.find((status: DomainStatus) => status.domain === domain);

async function refusal(...args: string[]): Promise<string> {
  const { code, stderr } = await lab.try("m1", ...args);
  assert.notEqual(code, 0, args.join(" "));
  return stderr;
}

/** Deploys a project with the services `api` and `db`. */
function deploy(name: string, labels: object, api: object = {}) {
  const services = {
    api: { image: SITE_IMAGE, environment: { NAME: name }, deploy: { labels }, ...api },
    db: { image: SITE_IMAGE, environment: { NAME: `${name} db` } },
  };
  mkdirSync(join(scratch, name), { recursive: true });
  writeFileSync(join(scratch, name, "compose.yaml"), JSON.stringify({ services }));
  return trySkein(lab, "m1", "deploy", "--yes", "--file", join(scratch, name, "compose.yaml"));
}

async function deployed(...args: Parameters<typeof deploy>): Promise<string> {
  const { code, stdout, stderr } = await deploy(...args);
  assert.equal(code, 0, stdout + stderr);
  return stdout;
}

/** Runs a script in a task of the service. */
async function inTask(service: string, script: string) {
  for (const node of nodes) {
    const [id] = (await lab.ok(node, "ps", "-q", "--filter", `label=com.docker.swarm.service.name=${service}`)).split(
      "\n",
    );
    if (id) return await lab.try(node, "exec", id, "sh", "-c", script);
  }
  return assert.fail(`${service} has no task`);
}

async function addressOf(service: string, network: string): Promise<string> {
  const id = await docker("network", "inspect", "--format", "{{.Id}}", network);
  const addresses = JSON.parse(
    await docker("service", "inspect", "--format", "{{json .Endpoint.VirtualIPs}}", service),
  );
  return addresses.find(({ NetworkID }: { NetworkID: string }) => NetworkID === id).Addr.split("/")[0];
}

async function openWebSocket(node: string): Promise<Duplex> {
  const headers = { connection: "Upgrade", upgrade: "websocket", "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==" };
  const [, socket] = await once(request(visitor.options(node, SHOP, { headers })).end(), "upgrade");
  return held.adopt(socket.on("error", () => {}).resume(), () => socket.destroy());
}

const plainGet = (path: string, host: string) =>
  new Promise<string>((resolve, reject) => {
    get({ host: lab.host("m2").address, path, headers: { host }, agent: false }, async (response) =>
      resolve(`${response.statusCode} ${response.headers.location ?? (await text(response))}`),
    ).on("error", reject);
  });

before(async () => {
  lab = held.use(await ManagerLab.start("https", "10.48.1.0/24"));
  await lab.initManagers();
  for (const image of ["proxy", "site"] as const) {
    const archive = await httpsArchive(image);
    await Promise.all(nodes.map((node) => lab.ok(node, "load", "--input", archive)));
  }
  held.use(await serveNames(lab, records));
  pebble = held.use(await startPebble(lab, 14_000));
  visitor = new Visitor(lab, pebble.root);
  pointTo(SHOP, ...nodes);
});

after(() => held.disposeAsync());

test("nothing runs before enable, which names whatever has its ports, and asks for the CA's terms", async () => {
  assert.match(
    await refusal(...create("early", "--label", `skein.https.80.domains=${SHOP}`, SITE_IMAGE)),
    /skein https enable/,
  );
  await docker(...create("old", "--replicas", "0", "--publish", "443:3000", SITE_IMAGE));
  assert.match((await enable("--yes", ...pebble.flags)).stderr, /needs port 443, which service old publishes/);
  await docker("service", "rm", "old");

  const program = await lab.ok("m3", "run", "-d", "--network", "host", SITE_IMAGE, "httpd", "-f", "-p", "80");
  await eventually("the program listens", async () => (await lab.in("m3", "ss", "-Hltn", "sport = 80")).stdout !== "");
  assert.match(
    (await enable("--yes", ...pebble.flags)).stderr,
    /port 80 on every node, but the program httpd \(PID \d+\) has it on m3/,
  );
  await lab.ok("m3", "rm", "--force", program);
  await lab.ok("m2", "run", "-d", "--name", "legacy", "--publish", "80:3000", SITE_IMAGE, "sleep", "1000");
  assert.match((await enable("--yes", ...pebble.flags)).stderr, /the container legacy has it on m2/);
  await lab.ok("m2", "rm", "--force", "legacy");

  const unconfirmed = await enable(...pebble.flags);
  assert.match(unconfirmed.stdout, /Terms of service +data:text/);
  assert.match(unconfirmed.stderr, /Accept the CA's terms of service.*Nothing was changed/);
  assert.doesNotMatch((await docker("service", "ls")) + (await docker("network", "ls")), /skein-https/);
});

test("one label gives three nodes one certificate from one order, and Chromium loads the site through each", async () => {
  await skein("https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
  const output = await deployed("shop", { "skein.https.3000.domains": SHOP });
  assert.match(output, /shop_api: https:\/\/shop\.example\.com \(certificate valid until [\d-]+\)/);
  serial = await visitor.serial(nodes, SHOP);
  assert.equal(pebble.orders(), 1);
  for (const node of nodes) {
    await using browser = await Browser.launch({ resolvesTo: lab.host(node).address });
    const page = await browser.context.newPage();
    const response = await page.goto(`http://${SHOP}/page`);
    assert.equal(page.url(), `https://${SHOP}/page`);
    assert.match((await response?.securityDetails())?.issuer ?? "", /Pebble/);
    await page.getByText("hello").waitFor();
  }
});

test("Chromium loads a site with a path, a redirect, a password and a wildcard through each node", async () => {
  const dir = join(scratch, "staging");
  mkdirSync(dir);
  writeFileSync(join(dir, "users"), `ann:${hashes.bcrypt}\n`);
  writeFileSync(join(dir, "tls.pem"), (await selfSigned(["*.staging.test"])).pem);
  const site = (name: string, labels: object) => ({
    image: SITE_IMAGE,
    environment: { NAME: name },
    deploy: { labels },
  });
  const services = {
    web: site("web", {
      "skein.https.3000.domains": "staging.test",
      "skein.https.redirects": "www.staging.test",
      "skein.https.password": "users",
    }),
    api: site("api", { "skein.https.3001.domains": "staging.test/api" }),
    tenants: site("tenants", { "skein.https.3000.domains": "*.staging.test", "skein.https.certificate": "tls" }),
  };
  const secrets = { users: { file: "users" }, tls: { file: "tls.pem" } };
  writeFileSync(join(dir, "compose.yaml"), JSON.stringify({ services, secrets }));
  for (const domain of ["staging.test", "www.staging.test"]) pointTo(domain, "m2");
  const output = await skein("deploy", "--yes", "--file", join(dir, "compose.yaml"));
  assert.match(output, /staging_api: https:\/\/staging\.test\/api \(.*needs a password from secret users/);
  for (const node of nodes) {
    await eventually(
      `${node} has the certificates`,
      despiteErrors(async () => {
        const responses = await Promise.all(
          ["staging.test", "www.staging.test"].map((domain) => visitor.fetch(node, domain, { path: "/api" })),
        );
        return responses.map(({ status }) => status).join() === "401,308";
      }),
    );
    await using browser = await Browser.launch({ resolvesTo: lab.host(node).address });
    await browser.context.setHTTPCredentials({ username: "ann", password: PASSWORD });
    const page = await browser.context.newPage();
    const nameAt = async (url: string) => (await (await page.goto(url))?.json())?.name;
    assert.equal(await nameAt("https://www.staging.test/api/items?page=2"), "api");
    assert.equal(page.url(), "https://staging.test/api/items?page=2");
    assert.equal(await nameAt("https://staging.test/apiary"), "web");
    assert.equal(await nameAt("http://acme.staging.test/"), "tenants");
    await page.goto("https://staging.test/page");
    await page.getByText("hello").waitFor();
  }
  await docker("stack", "rm", "staging");
});

test("a service gets the address of an IPv6 client, which no container can forge", async () => {
  const client = "fd00:48:1::1";
  const ip = (...args: string[]) => execFileSync("ip", args, { encoding: "utf8" });
  const bridge = /dev (\S+)/.exec(ip("-o", "route", "get", lab.host("m1").address))?.[1] ?? "";
  writeFileSync(`/proc/sys/net/ipv6/conf/${bridge}/disable_ipv6`, "0");
  ip("address", "add", `${client}/64`, "dev", bridge, "nodad");
  const seenThrough = async (node: string) => {
    const { body } = await visitor.fetch(node, SHOP, { host: `${client}${node.slice(1)}` });
    return JSON.parse(body).headers["x-forwarded-for"] === client;
  };
  for (const node of nodes) {
    await lab.in(node, "ip", "address", "add", `${client}${node.slice(1)}/64`, "dev", "eth0", "nodad");
    await eventually(
      `${node} passes the address on`,
      despiteErrors(() => seenThrough(node)),
    );
  }
  await lab.stopDaemon("m3");
  await lab.startDaemon("m3");
  await lab.healthy();
  await eventually(
    "m3 still does after a restart",
    despiteErrors(() => seenThrough("m3")),
  );
  // m3 then has no proxy of its own.
  await skein("https", "enable", "--yes", "--constraint", "node.hostname!=m3");
  await eventually(
    "m3 relays to another node",
    despiteErrors(() => seenThrough("m3")),
  );

  const flags = ["--mode", "global", "--publish", "5400:3000"];
  await docker(...create("forger", ...flags, SITE_IMAGE));
  const first = (node: string, service: string) =>
    eventually(
      `${service} runs on ${node}`,
      async () =>
        (await lab.ok(node, "ps", "-q", "--filter", `label=com.docker.swarm.service.name=${service}`)) || undefined,
    );
  const format = "{{.NetworkSettings.Networks.ingress.IPAddress}}";
  const proxy = await lab.ok("m1", "inspect", "--format", format, await first("m1", "skein-https"));
  for (const node of ["m1", "m3"]) {
    const forger = await first(node, "forger");
    const pid = await lab.ok(node, "inspect", "--format", "{{.State.Pid}}", forger);
    const [{ Containers }] = JSON.parse(await lab.ok(node, "network", "inspect", "ingress"));
    const { MacAddress, IPv4Address } = Containers["ingress-sbox"];
    const connect = `timeout 3 bash -c '</dev/tcp/${proxy}/8081'`;
    const entry = await lab.in(
      node,
      "nsenter",
      `--net=${lab.host(node).runDir}/netns/ingress_sbox`,
      "sh",
      "-c",
      connect,
    );
    // The frames of a macvlan pass no firewall in the container, like those of a raw socket.
    const asEntry = `nsenter --net=/proc/${pid}/ns/net ip link add f0 link eth0 address ${MacAddress} netns $$ type macvlan
      ip address add ${IPv4Address} dev f0; ip link set f0 up; ${connect}`;
    const forged = await lab.in(node, "unshare", "--net", "sh", "-ec", asEntry);
    assert.deepEqual([entry.code, forged.code], [0, 124], `only the forged connection times out: ${forged.stderr}`);
  }
  await docker("service", "rm", "forger");
  await skein("https", "enable", "--yes", "--constraint", "");
  for (const node of nodes) await lab.in(node, "ip", "address", "del", `${client}${node.slice(1)}/64`, "dev", "eth0");
});

test("the console shows the domains", async () => {
  await using server = await consoleFor(lab.host("m2").socket, false);
  await using browser = await Browser.launch();
  const page = await browser.context.newPage();
  await page.goto(server.link());
  await page.getByRole("link", { name: "Services" }).first().click();
  const row = page.getByRole("region", { name: "Domains" }).getByRole("row", { name: /shop_api:3000 valid/ });
  assert.equal(await row.getByRole("link").getAttribute("href"), `https://${SHOP}/`);
  await page.getByRole("link", { name: "shop_api" }).first().click();
  await page.getByRole("heading", { level: 1, name: "shop_api" }).waitFor();
  await row.waitFor();
});

test("doctor reports a program of the host that a published port hides", async () => {
  const script = 'net.createServer().listen(5300, "0.0.0.0"); dgram.createSocket("udp4").bind(5300)';
  const hidden = async () =>
    (await trySkein(lab, "m1", "doctor")).stdout.match(/port \S+ of service \S+ hides the program \S+/g) ?? [];
  const program = await lab.ok("m3", "run", "-d", "--network", "host", SITE_IMAGE, "node", "-e", script);
  await eventually(
    "the program listens",
    async () => (await lab.in("m3", "ss", "-Hlun", "sport = 5300")).stdout !== "",
  );
  assert.deepEqual(await hidden(), []);
  await docker(...create("dns", "--publish", "5300:3000", "--publish", "5300:53/udp", SITE_IMAGE));
  await eventually("both ports are reported", async () => (await hidden()).length === 2);
  await lab.ok("m3", "rm", "--force", program);
  await docker("service", "rm", "dns");
});

test("uploads, slow responses and events pass; headers are overwritten; requests are logged", async () => {
  const forged = { "x-forwarded-for": "192.0.2.1", x_forwarded_for: "192.0.2.1", forwarded: "for=192.0.2.1" };
  const upload = await visitor.fetch(
    "m2",
    SHOP,
    { method: "PUT", path: "/logged?token=hidden", headers: forged },
    Buffer.alloc(200 << 20),
  );
  const { bytes, headers } = JSON.parse(upload.body);
  assert.deepEqual(
    [bytes, headers["x-forwarded-for"], headers["x-forwarded-proto"]],
    [200 << 20, lab.lab.spec.gateway, "https"],
  );
  assert.doesNotMatch(upload.body, /192\.0\.2\.1/);

  const slow = visitor.fetch("m1", SHOP, { path: "/slow", signal: undefined });
  const events = (await visitor.open("m3", SHOP, { path: "/events", signal: undefined })).setEncoding("utf8");
  const chunks = events[Symbol.asyncIterator]();
  assert.equal((await chunks.next()).value, "data: first\n\n");
  const silence = consistently(
    "the stream stays open past the usual timeout of a minute",
    () => !events.destroyed,
    65_000,
  );

  assert.equal(await plainGet("/a?b=c", `${SHOP.toUpperCase()}:80`), `308 https://${SHOP}/a?b=c`);
  assert.match(await plainGet("/", "other.example.com"), /^404 /);
  assert.match(await plainGet("/.well-known/acme-challenge/a-_1", SHOP), /^200 a-_1\.[\w-]{43}$/);
  assert.match(await plainGet("/.well-known/acme-challenge/<b>", SHOP), /^308 /);
  await assert.rejects(visitor.fetch("m1", "other.example.com", { rejectUnauthorized: false }), /unrecognized name/);
  const log = await docker("service", "logs", "--raw", "skein-https");
  assert.match(log, new RegExp(`${lab.lab.spec.gateway} .*${SHOP}.* "PUT /logged HTTP/1.1" 200 `));
  assert.doesNotMatch(log, /hidden/);

  await silence;
  await visitor.fetch("m1", SHOP, { path: "/release" });
  assert.deepEqual([(await slow).body, (await chunks.next()).value], ["late", "data: last\n\n"]);
});

test("two stacks neither resolve nor reach each other, and the proxy reaches only labelled ports", async () => {
  pointTo("blog.example.com", "m2");
  const output = await deployed("blog", { "skein.https.3000.domains": "blog.example.com", "skein.policy.from": "db" });
  assert.match(output, /certificate valid/);
  await visitor.serial(nodes, "blog.example.com");
  const reaches = async (from: string, to: string) => (await inTask(from, `wget -qO- -T 10 http://${to}/`)).stdout;
  const blog = await addressOf("blog_api", "skein-https");
  assert.match(await reaches("shop_api", "db:3000"), /"shop db"/);
  assert.match(await reaches("blog_db", "api:3001"), /"blog"/);
  assert.match(await reaches("skein-https", `${blog}:3000`), /"blog"/);
  assert.equal(await reaches("skein-https", `${blog}:3001`), "");
  assert.equal(await reaches("shop_api", `${blog}:3000`), "");
  assert.equal(
    await reaches("shop_api", `${await addressOf("skein-https", "skein-https")}:8080/.well-known/acme-challenge/a?`),
    "",
  );
  for (const name of ["blog_api", "blog_db", "skein-https"])
    assert.notEqual(
      (await inTask("shop_api", `node -e 'dns.lookup("${name}", (error) => process.exit(error ? 1 : 0))'`)).code,
      0,
      name,
    );

  const own = (await addressOf("shop_api", "shop_default")).replace(/\d+$/, "");
  assert.match((await inTask("shop_api", "grep $(hostname) /etc/hosts")).stdout, new RegExp(`^${own}\\d+\\t\\S+\\n$`));
  assert.match(
    (await inTask("shop_api", "ip -4 -o address")).stdout,
    new RegExp(`eth0 +inet ${own}.*https0 +inet ${blog.replace(/\d+$/, "")}`, "s"),
  );

  await docker("service", "scale", "--detach", "blog_api=0");
  await eventually("the site is down", async () => {
    const { status, body } = await visitor.fetch("m1", "blog.example.com");
    assert.deepEqual([status, /not available right now/.test(body)], [503, true]);
    return true;
  });
  await docker("stack", "rm", "blog");
});

test("a server that listens only on its host name gets the remedy, and a site needs a network of its own", async () => {
  pointTo("next.example.com", "m1");
  const site = ["--label", "skein.https.3000.domains=next.example.com", "--network", "skein-https"];
  assert.match(await refusal(...create("next", ...site, SITE_IMAGE)), /needs an overlay network of its own/);
  await docker("network", "create", "--driver", "overlay", "sites");
  await docker(...create("next", ...site, "--network", "sites", "--env", "ON_HOSTNAME=1", SITE_IMAGE));
  await eventually("ls has the remedy", async () =>
    /listens only on [\d.]+:3000.*HOSTNAME=0\.0\.0\.0/.test(await skein("https", "ls")),
  );
  assert.match((await trySkein(lab, "m1", "doctor")).stdout, /next.*port 3000.*HOSTNAME=0\.0\.0\.0/s);
  assert.match((await inTask("next", "ip route")).stdout, /default via .* dev eth1/);
  await docker("service", "rm", "next");
});

test("bad domains and keys are refused, and an own certificate is served", async () => {
  const site = (domains: string, ...more: string[]) =>
    create("own", "--label", `skein.https.3000.domains=${domains}`, ...more, SITE_IMAGE);
  const joined = ["--network", "sites", "--network", "skein-https"];
  assert.match(await refusal(...site(SHOP, ...joined)), /already in use by service shop_api/);
  assert.match((await deploy("copy", { "skein.https.3000.domains": SHOP })).stderr, /nothing was deployed.*shop_api/s);
  assert.match(await refusal(...site("a.example.com\n  bind :1", ...joined)), /must be domain names/);
  assert.match(await refusal(...site("own.example.com")), /add --network skein-https/);
  const [own, other] = [await selfSigned(["*.example.com"]), await selfSigned(["*.example.com"])];
  for (const [name, pem] of Object.entries({ good: own.pem, bad: own.cert + other.key })) {
    writeFileSync(join(scratch, name), pem);
    await docker("secret", "create", name, join(scratch, name));
  }
  assert.match(
    await refusal(...site("own.example.com", ...joined, "--label", "skein.https.certificate=bad")),
    /key does not belong/,
  );
  const orders = pebble.orders();
  await docker(...site("own.example.com", ...joined, "--label", "skein.https.certificate=good"));
  await new Visitor(lab, own.cert).serial(nodes, "own.example.com");
  assert.deepEqual([await visitor.serial(nodes, SHOP), pebble.orders()], [serial, orders]);
  assert.match(await refusal("secret", "rm", "good"), /in use by the following service: own/);
});

test("a site keeps a valid certificate on its way to the CA, and in a rollback to a removed secret", async () => {
  const domain = "own.example.com";
  const either = new Visitor(lab, pebble.root, readFileSync(join(scratch, "good"), "utf8"));
  const delivered = (reason: RegExp) =>
    eventually(`the proxies are current, and ${reason}`, async () => {
      const list = await skein("https", "ls");
      return reason.test(list) && list.includes("3 of 3 running proxies");
    });
  const own = await either.serial(nodes, domain);
  await docker(...update("--label-rm", "skein.https.certificate", "own"));
  await docker("secret", "rm", "good");
  await delivered(/the previous certificate is served/);
  assert.equal(await either.serial(nodes, domain), own);

  pointTo(domain, "m1");
  const issued = await visitor.serial(nodes, domain);
  await docker("service", "rollback", "--detach", "own");
  await delivered(/secret good does not exist; the CA's certificate is served/);
  assert.equal(await visitor.serial(nodes, domain), issued);
  await docker("service", "rm", "own");
});

test("enable refuses constraints that leave no proxy, and a CA that it cannot read", async () => {
  assert.match((await enable("--yes", "--constraint", "node.labels.edge==true")).stderr, /no ready and active node/);
  assert.match((await enable("--yes", "--acme-ca", "")).stderr, /needs --acme-ca\); the CA was not changed/);
  assert.equal(await visitor.serial(nodes, SHOP), serial);
});

test("a domain that another service keeps blocks no rollback, but fails a deploy", async () => {
  const domain = "kept.example.com";
  pointTo(domain, "m1");
  await setDomains("m1", domain);
  await visitor.serial(nodes, domain);
  await setDomains("m1");
  const site = ["--label", `skein.https.3000.domains=${domain}`, "--network", "sites", "--network", "skein-https"];
  await docker(...create("keeper", ...site, "--env", "NAME=keeper", SITE_IMAGE));
  const isKept = despiteErrors(async () => (await visitor.fetch("m1", domain)).body.includes('"keeper"'));
  await eventually("the domain has moved", isKept);
  await docker("service", "rollback", "--detach", "shop_api");
  assert.equal((await statusOf(domain)).service, "keeper");
  const { code, stdout, stderr } = await deploy("shop", { "skein.https.3000.domains": `${SHOP},${domain}` });
  assert.match(stdout + stderr, /not served; service keeper has this domain.*another service keeps a domain/s);
  assert.equal(code, 1);
  await docker("service", "rm", "keeper");
});

test("wrong DNS fails no deploy and causes one order, and a correction is noticed", async () => {
  const orders = pebble.orders();
  const output = await deployed("shop", { "skein.https.3000.domains": `${SHOP}, late.example.com` });
  assert.match(
    output,
    /https:\/\/late\.example\.com \(its certificate is ordered as soon as DNS.*has no address in DNS/,
  );
  await eventually("the order has failed", async () => (await statusOf("late.example.com")).retryAt);
  assert.match((await trySkein(lab, "m1", "doctor")).stdout, /late\.example\.com has no certificate yet/);
  assert.equal(pebble.orders(), orders + 1);
  pointTo("late.example.com", "m3");
  await visitor.serial(nodes, "late.example.com");
  assert.equal(pebble.orders(), orders + 2);
});

test("no key is in an API response, a log or a support bundle", async () => {
  const bundle = join(scratch, "bundle.tar.gz");
  await trySkein(lab, "m1", "doctor", "--bundle", bundle);
  const key = (await inTask("skein-https", "cat /run/skein/current/*.pem")).stdout.match(
    /PRIVATE KEY-----\n.*\n(.*)/,
  )?.[1];
  assert.ok(key);
  const outputs = [
    gunzipSync(readFileSync(bundle)).toString(),
    await skein("https", "ls", "--json"),
    await docker("service", "inspect", "skein-https"),
    await docker("service", "logs", "skein-https"),
    await docker("events", "--since", "1h", "--until", "0s"),
    ...nodes.map((node) => readFileSync(lab.host(node).logFile, "utf8")),
  ];
  for (const output of outputs) assert.ok(!output.includes(key) && !output.includes("PRIVATE KEY"));
  assert.equal(await docker("secret", "ls", "--format", "{{.Name}}"), "bad");
});

test("twenty domain changes and a renewal lose no request or WebSocket, and a release loses no request", async (t) => {
  const sockets = await Promise.all(nodes.map(openWebSocket));
  using brief = await startPebble(lab, 14_002, 60);
  visitor.roots.push(brief.root);
  const changes = await duringRequests(visitor, nodes, SHOP, async () => {
    for (let change = 1; change <= 20; change++) {
      const domain = `d${change}.example.com`;
      await setDomains("m1", domain);
      await eventually(`${domain} is routed`, async () => (await plainGet("/", domain)).startsWith("308"));
    }
    await setDomains("m1");
    await skein("https", "enable", "--yes", ...brief.flags);
    const serials = new Set([serial]);
    await eventually(
      "the certificate is replaced and renewed",
      async () => serials.add(await visitor.serial(nodes, SHOP)).size > 2,
    );
    await skein("https", "enable", "--yes", ...pebble.flags);
    serial = await new Visitor(lab, pebble.root).serial(nodes, SHOP);
  });
  t.diagnostic(`${changes.sent} requests during the changes`);
  assert.deepEqual(changes.failures, []);
  for (const socket of sockets) {
    assert.ok(!socket.destroyed);
    socket.write(Buffer.from([0x81, 0x80, 0, 0, 0, 0]));
    await once(socket, "data");
  }
  const release = await duringRequests(visitor, nodes, SHOP, async () => {
    await docker(...update("--update-order", "start-first", "--env-add", "RELEASE=2", "shop_api"));
    await skein("wait", "shop_api");
  });
  t.diagnostic(`${release.sent} requests during the release`);
  assert.deepEqual(release.failures, []);
});

test("the survivors of each node keep the certificate, and a leader lost during an order costs one more at most", async () => {
  await docker("service", "scale", "shop_api=3");
  for (const lost of nodes) {
    cable(lab, lost, false);
    assert.equal(
      await visitor.serial(
        nodes.filter((node) => node !== lost),
        SHOP,
      ),
      serial,
    );
    cable(lab, lost, true);
    await lab.healthy();
  }
  const { leader, followers } = await lab.healthy();
  const orders = pebble.orders();
  pointTo("new.example.com", followers[0]);
  pebble.onOrder(() => cable(lab, leader, false));
  await setDomains(followers[0], "new.example.com");
  await eventually("the order is repeated", () => pebble.orders() > orders + 1, 240_000);
  await visitor.serial(followers, "new.example.com");
  assert.equal(pebble.orders(), orders + 2);
  cable(lab, leader, true);
  await lab.healthy();
});

test("the certificate outlasts a lost quorum, new proxies, a redeployment, disable and a restored backup", async () => {
  await Promise.all(["m2", "m3"].map((node) => killDaemon(lab, node)));
  await eventually("the quorum is lost", async () => (await lab.try("m1", "node", "ls")).code !== 0);
  assert.equal(await visitor.serial(nodes, SHOP), serial);
  for (const node of nodes) await ensureDaemon(lab, node);
  await lab.healthy();

  const orders = pebble.orders();
  await docker("stack", "rm", "shop");
  assert.match((await trySkein(lab, "m1", "https", "disable")).stderr, /Remove the proxy\? Nothing was changed/);
  await skein("https", "disable", "--yes");
  await eventually(
    "the proxy can return",
    despiteErrors(() => skein("https", "enable", "--yes")),
  );
  await deployed("shop", { "skein.https.3000.domains": SHOP });
  assert.equal(await visitor.serial(nodes, SHOP), serial);

  const { stateDir } = lab.host("m1");
  const swarm = async (...args: string[]) => {
    const { code, stderr } = await lab.in(
      "m1",
      join(packageRoot, "bin/skein"),
      "swarm",
      ...args,
      "--data-root",
      stateDir,
    );
    assert.equal(code, 0, stderr);
  };
  await swarm("backup", "--online", `${stateDir}/backup.tar`);
  for (const node of nodes) await lab.stopDaemon(node);
  removeTree(lab.swarmDir("m1"));
  await swarm("restore", `${stateDir}/backup.tar`);
  await lab.startDaemon("m1");
  await eventually(
    "m1 leads alone",
    despiteErrors(() => docker("swarm", "init", "--force-new-cluster", "--advertise-addr", lab.host("m1").address)),
  );
  const proxy = () => docker("ps", "-q", "--filter", "name=skein-https", "--filter", "health=healthy");
  const old = await proxy();
  await docker("rm", "--force", old);
  await eventually("a new proxy is configured", async () => !["", old].includes(await proxy()));
  assert.deepEqual([await visitor.serial(["m1"], SHOP), pebble.orders()], [serial, orders]);
});
