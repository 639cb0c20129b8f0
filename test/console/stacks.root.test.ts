/**
 * Stack files in the console are handled by the stock CLI: the same specs as on the command line, a preview that changes
 * nothing, no access to the host's files, and an export that round-trips. The node is paused, so no task runs.
 *
 * `--with stacks=FILES` names further stack files to compare, separated by colons.
 */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, before, test } from "node:test";
import type { EngineAddress } from "../../src/base/engine-client.ts";
import { findRoute } from "../../src/console-server/routes.ts";
import { stackRoutes } from "../../src/console-server/stacks/routes.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import type { StackComparison } from "../../src/base/stacks/types.ts";
import type { StackExport } from "../../src/console-server/types.ts";
import { dockerCli } from "../../src/lab/docker.ts";
import { runCommand } from "../../src/lab/process.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";

const SHOP = `version: "3.9"
x-limits: &limits
  resources:
    limits: { cpus: "0.25", memory: 1GiB, pids: 100 }
    reservations: { memory: "20000001", generic_resources: [{ discrete_resource_spec: { kind: gpu, value: 1 } }] }
services:
  web: # $HOME in a comment
    image: nginx:\${TAG:-latest}
    command: nginx -g "daemon off;" --pass="a b"
    entrypoint: [/init, "no"]
    hostname: "web-{{.Task.Slot}}"
    user: "0100"
    working_dir: /srv
    env_file: [web.env]
    environment: { BIG: 123456789012345678, PRICE: "$$5 or $\${x}", EMPTY: "", INHERITED:, MULTI: "a\\nb: c" }
    labels: { "yes": "on", blank: "" }
    ports: ["8080-8081:80-81", { target: 53, published: 5353, protocol: udp, mode: host }, "9000"]
    networks: { front: { aliases: [www] }, outside: {}, default: {} }
    volumes: ["./site:/site:ro", "/var/log:/log:rshared", /scratch, { type: tmpfs, target: /tmp, tmpfs: { size: 4096 } }]
    configs: [{ source: conf, target: /etc/app.conf, uid: "7", mode: 0400 }]
    healthcheck: { test: curl -f localhost, interval: 1m30s, timeout: 1500ms, retries: 2, start_period: 5s }
    dns: [127.0.0.53]
    dns_search: [example.test]
    extra_hosts: ["one:127.0.0.2"]
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    sysctls: { net.core.somaxconn: 1024 }
    ulimits: { nofile: { soft: 1000, hard: 2000 }, core: 0 }
    logging: { driver: json-file, options: { max-size: 1m } }
    init: true
    read_only: true
    tty: true
    stdin_open: true
    stop_signal: SIGQUIT
    stop_grace_period: 0s
    restart: always
    build: .
    deploy:
      <<: *limits
      replicas: 0
      labels: [skein.after=db]
      placement: { constraints: [node.role == manager], preferences: [{ spread: node.labels.zone }], max_replicas_per_node: 2 }
      update_config: { delay: 10s, order: start-first, max_failure_ratio: 0.3, failure_action: rollback }
      rollback_config: { parallelism: 0 }
  db:
    image: postgres
    networks: [back]
    volumes: ["pgdata:/a", "named:/b", { type: volume, source: nfs, target: /c, volume: { nocopy: true } }, "own:/d"]
    secrets: [password, { source: password, target: again }]
    healthcheck: { disable: true }
    deploy: { endpoint_mode: dnsrr, restart_policy: { condition: on-failure, max_attempts: 3, window: 1m } }
  agent:
    image: busybox
    networks: [hostnet]
    deploy: { mode: global }
networks:
  front: { attachable: true, labels: { team: web } }
  back: { internal: true, name: backend, driver_opts: { com.docker.network.driver.mtu: "1400" }, ipam: { config: [{ subnet: 10.153.9.0/24 }] } }
  outside: { external: true, name: shared }
  hostnet: { external: true, name: host }
volumes:
  pgdata: { external: true }
  named: { name: other-name }
  nfs: { driver_opts: { type: nfs, o: addr=127.0.0.1, device: ":/export" } }
  own: { labels: { backup: daily } }
configs:
  conf: { file: ./conf/app.conf }
secrets:
  password: { file: ../password.txt }
`;

const top = mkdtempSync(join(tmpdir(), "skein-stacks-"));
const directory = join(top, "shop");
const shopFiles = { "web.env": "FROM_FILE=1\n", "conf/app.conf": "one", "../password.txt": "hunter2" };
const variables = { TAG: "1.27", INHERITED: "given" };
const encoded = (files: Record<string, string | Buffer>) =>
  Object.fromEntries(Object.entries(files).map(([path, content]) => [path, Buffer.from(content).toString("base64")]));
const shop = { file: SHOP, directory, variables, files: encoded(shopFiles) };

let lab: TestLab;
let target: EngineAddress;
const docker = (...args: string[]) => lab.ok("manager", ...args);

before(async () => {
  lab = await TestLab.up("ldstack", "10.153.0.0/24", { hosts: 1, images: [] });
  await lab.swarm();
  await docker("node", "update", "--availability", "pause", "manager");
  await docker("network", "create", "--driver", "overlay", "shared");
  target = { kind: "unix", path: lab.host("manager").socket };
  for (const [path, content] of Object.entries({ ...shopFiles, "stack.yml": SHOP })) {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), content);
  }
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(top, { recursive: true, force: true });
});

async function request<T>(stack: string, action: "compose" | "compare" | "deploy", body?: unknown): Promise<T> {
  const { route, params } = findRoute(stackRoutes(target), body ? "POST" : "GET", `/api/stacks/${stack}/${action}`);
  assert.equal(route.role, "admin");
  const user = { name: "owner", from: "127.0.0.1", role: "admin" } as never;
  const reply = await route.handle({
    params,
    body,
    user,
    query: new URLSearchParams(),
    signal: new AbortController().signal,
    require() {},
  });
  assert.equal(reply.kind, "json");
  return reply.value as T;
}
const compare = (stack: string, body: unknown) => request<StackComparison<{ counts: object }>>(stack, "compare", body);
const affected = ({ services, networks, contents }: StackComparison) => [
  ...services.filter(({ changed, plan }) => changed || plan).map(({ name }) => name),
  ...networks,
  ...contents.map(({ name }) => name),
];

async function cliDeploy(stack: string, file: string, env: Record<string, string>) {
  const command = [
    dockerCli(),
    "--config",
    top,
    "-H",
    `unix://${lab.host("manager").socket}`,
    "stack",
    "deploy",
    "-c",
    file,
    stack,
  ];
  const { code, stderr } = await runCommand([
    "env",
    "-i",
    ...Object.entries(env).map((pair) => pair.join("=")),
    ...command,
  ]);
  assert.equal(code, 0, stderr);
}

/** Everything that a stack consists of, with names in place of ids. */
async function snapshot(stack: string): Promise<unknown> {
  const names = new Map<string, string>();
  const objects: Record<string, unknown> = {};
  for (const kind of ["network", "secret", "config", "service"]) {
    const ids = await docker(kind, "ls", "--quiet", "--filter", `label=com.docker.stack.namespace=${stack}`);
    for (const { Id, ID, Name, Spec, Driver, Internal, Attachable, Labels } of ids
      ? JSON.parse(await docker(kind, "inspect", ...ids.split("\n")))
      : []) {
      names.set(Id ?? ID, Name ?? Spec.Name);
      objects[`${kind} ${Name ?? Spec.Name}`] = Spec ?? { Driver, Internal, Attachable, Labels };
    }
  }
  return JSON.parse(JSON.stringify(objects), (key, value) =>
    key === "Secrets" ? value.map((one: unknown) => JSON.stringify(one)).sort() : (names.get(value) ?? value),
  );
}

/** Deploys the file both ways, and leaves the console's deployment running. */
async function assertSameAsCli(stack: string, path: string, upload: typeof shop | object, env: Record<string, string>) {
  await cliDeploy(stack, path, env);
  const expected = await snapshot(stack);
  assert.deepEqual(affected(await compare(stack, upload)), []);
  await docker("stack", "rm", stack);
  await request(stack, "deploy", upload);
  assert.deepEqual(await snapshot(stack), expected);
}

async function assertRoundTrip(stack: string) {
  const { file, omitted } = await request<StackExport>(stack, "compose");
  assert.deepEqual(omitted, [], file);
  assert.deepEqual(affected(await compare(stack, { file })), []);
  return file;
}

test("a preview lists what would be created, with the CLI's warnings, and changes nothing", async () => {
  const found = await compare("shop", shop);
  assert.deepEqual(affected(found), [
    "shop_agent",
    "shop_db",
    "shop_web",
    "backend",
    "shop_default",
    "shop_front",
    "shop_conf",
    "shop_password",
  ]);
  assert.match(found.warnings.join("\n"), /Ignoring unsupported options: build/);
  assert.doesNotMatch(JSON.stringify(found), new RegExp(`hunter2|${encoded({ a: "hunter2" }).a}`));
  assert.deepEqual(await snapshot("shop"), {});
});

test("a file gives the same objects through the console as through the CLI", () =>
  assertSameAsCli("shop", join(directory, "stack.yml"), shop, variables));

test("an export changes nothing, whether it is compared or deployed", async () => {
  const [before, tasks] = [await snapshot("shop"), await docker("stack", "ps", "--quiet", "shop")];
  const file = await assertRoundTrip("shop");
  assert.match(file, /subnet: 10\.153\.9\.0\/24/);
  await request("shop", "deploy", { file });
  assert.deepEqual(await snapshot("shop"), before);
  assert.equal(await docker("stack", "ps", "--quiet", "shop"), tasks);
});

test("new content of a secret is previewed as an update of the services that use it", async () => {
  const found = await compare("shop", { ...shop, files: encoded({ ...shopFiles, "../password.txt": "other" }) });
  assert.deepEqual(affected(found), ["shop_db", "shop_password"]);
  assert.deepEqual(found.services.find(({ name }) => name === "shop_db")?.plan?.counts, { "is replaced": 1 });
  assert.equal(await docker("secret", "ls", "--format", "{{.Name}}"), "shop_password");
});

test("an export lists the settings that a file cannot express", async () => {
  await docker("service", "update", "--detach", "--group-add", "audio", "--dns-option-add", "ndots:2", "shop_agent");
  // These leave their lists in another order than a deploy does.
  await docker("service", "update", "--detach", "--env-add", "A=1", "--publish-add", "10000:82", "shop_web");
  const { file, omitted } = await request<StackExport>("shop", "compose");
  assert.deepEqual(omitted.toSorted(), ["shop_agent: DNSConfig.Options", "shop_agent: Groups"]);
  assert.match(file, /^# Not expressed in this file.*\n(?:# .*\n)*# {3}shop_agent: Groups\n/);
});

test("a file cannot read the host's files or the console's environment", async () => {
  const hostFile = join(directory, "web.env");
  const service = (rest: string) => `services:\n  app:\n    image: busybox\n${rest}`;
  const attempts = [
    { file: service(`    env_file: [${hostFile}]\n`) },
    { file: service(`    env_file: [${"../".repeat(30)}${hostFile}]\n`) },
    { file: service("    env_file: [web.env]\n"), directory },
    { file: service("    env_file: [/proc/self/environ]\n") },
    { file: service(`configs:\n  c: { file: "\${WHERE}" }\n`), variables: { WHERE: hostFile } },
  ];
  for (const attempt of attempts) await assert.rejects(compare("other", attempt), /not among the uploaded files/);
  process.env.CONSOLE_ONLY = "leaked";
  const found = await compare("other", {
    file: service(`    environment: [CONSOLE_ONLY, "A=\${CONSOLE_ONLY}\${HOME}\${PATH}"]\n`),
  });
  assert.match(JSON.stringify(found.services[0]?.after), /"Env":\["A=","CONSOLE_ONLY"\]/);
});

test("bad uploads get a clear error and change nothing", async () => {
  const file = "services:\n  app:\n    image: busybox\n";
  const cases: [object, RegExp][] = [
    [{ file: "" }, /expected a Compose file/],
    [{ file: "services: [" }, /yaml/],
    [{ file: `${file}    colour: red\n` }, /colour/],
    [{ file: `${file}    volumes: [../data:/data]\n` }, /relative path \.\.\/data: enter the directory/],
    [{ file: `${file}    env_file: conf/a.env\n` }, /refers to \.\/conf\/a\.env, which is not among/],
    [{ file, variables: { LD_PRELOAD: "a.so" } }, /LD_PRELOAD would configure the docker CLI/],
    [{ file, files: { "/etc/ld.so.preload": "" } }, /reserved/],
    [{ file, files: { a: "", "a/b": "" } }, /conflicts with another file/],
    [{ file, files: { a: "?" } }, /not base64/],
    [{ file, directory: "srv" }, /expected an absolute path/],
  ];
  for (const [body, message] of cases) await assert.rejects(request("other", "deploy", body), message);
  await assert.rejects(compare("--help", { file }), /invalid stack name/);
  await assert.rejects(request("other", "compose"), /stack other not found/);
  assert.deepEqual(await snapshot("other"), {});
  assert.deepEqual(
    readdirSync(tmpdir()).filter((name) => name.startsWith("skein-stack-")),
    [],
  );
});

test("Debian's CLI, which the package ships, handles files without a version and the export", async (t) => {
  const { PATH } = process.env;
  t.after(() => Object.assign(process.env, { PATH }));
  process.env.PATH = `${bundledDir()}:/usr/bin`;
  await request("plain", "deploy", { file: "services:\n  app:\n    image: busybox\n    deploy: { replicas: 2 }" });
  await assertRoundTrip("plain");
  await request("shop", "deploy", shop);
  await assertRoundTrip("shop");
  for (const stack of ["plain", "shop"]) await docker("stack", "rm", stack);
});

for (const path of flags.with.stacks?.split(":") ?? []) {
  test(`${path} gives the same objects both ways, and round-trips`, async (t) => {
    t.after(() => lab.try("manager", "stack", "rm", "given"));
    const file = readFileSync(path, "utf8");
    const from = dirname(path);
    const used = readdirSync(from, { recursive: true, encoding: "utf8" }).filter(
      (one) => file.includes(one) && statSync(join(from, one)).isFile(),
    );
    const files = encoded(Object.fromEntries(used.map((one) => [one, readFileSync(join(from, one))])));
    const required = Object.fromEntries([...file.matchAll(/\$\{(\w+):?\?/g)].map(([, name]) => [name, "value"]));
    for (const [, name = ""] of file.matchAll(/^ {2}([\w-]+):\n {4}external: true/gm)) {
      await lab.try("manager", "network", "create", "--driver", "overlay", name);
      await lab.try("manager", "secret", "create", name, path);
    }
    await assertSameAsCli("given", path, { file, directory: from, files, variables: required }, required);
    await assertRoundTrip("given");
  });
}
