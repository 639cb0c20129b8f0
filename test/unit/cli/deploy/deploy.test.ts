/** The translation of `skein deploy`. Its inputs have the form that `docker compose config` prints. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { parse } from "yaml";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeDescriptionSchema } from "#proto/docker/swarmkit/types_pb.js";
import { expand } from "../../../../src/base/template.ts";
import { findJobWriters } from "../../../../src/cli/deploy/job-writers.ts";
import { planLines, specChanges } from "../../../../src/cli/deploy/plan.ts";
import { servicesToStart } from "../../../../src/cli/deploy/stopped.ts";
import { locateVolumes, unknownSwarm } from "../../../../src/cli/deploy/survey.ts";
import { checkComposeRemains, findConflicts } from "../../../../src/cli/deploy/translate/conflicts.ts";
import { DeployFindings } from "../../../../src/cli/deploy/translate/findings.ts";
import { withSiteSecrets } from "../../../../src/cli/deploy/translate/https.ts";
import { deployedService, type SwarmSurvey } from "../../../../src/cli/deploy/translate/inputs.ts";
import { decodeProject } from "../../../../src/cli/deploy/translate/project.ts";
import { extendServiceSpec, renderStackFile } from "../../../../src/cli/deploy/translate/stack-file.ts";
import { translateProject } from "../../../../src/cli/deploy/translate/translate.ts";
import { templateContext } from "../../../../src/swarm/specs/templates.ts";

const HERE = "a".repeat(25);
const THERE = "b".repeat(25);
const nodes = [
  { id: HERE, name: "here", address: "", acceptsTasks: true },
  { id: THERE, name: "there", address: "", acceptsTasks: true },
];
const publicFile = { isReadableFile: true, size: 9, mode: 0o755, uid: 7, gid: 8 };
const files = new Map([
  ["/shop/public", publicFile],
  ["/shop/private", { ...publicFile, mode: 0o640 }],
  ["/shop/empty", { ...publicFile, size: 0 }],
  ["/shop/large", { ...publicFile, size: 1000 * 1024 }],
  ["/shop/directory", { ...publicFile, isReadableFile: false }],
  ["/shopping", publicFile],
]);

interface Circumstances {
  readonly swarm?: Partial<SwarmSurvey>;
  readonly top?: object;
  readonly ignore?: string[];
  readonly isRemote?: boolean;
  readonly imageVolumes?: string[];
  readonly leftOver?: string[];
}

function translate(
  services: object,
  { swarm, top, ignore, isRemote = false, imageVolumes = [], leftOver = [] }: Circumstances = {},
) {
  const findings = new DeployFindings(ignore);
  const volumes = { data: { name: "shop_data" }, logs: { name: "shop_logs" } };
  const networks = { default: { name: "shop_default" } };
  const image = { reference: "app", isBuilt: false, config: { volumes: imageVolumes, hasHealthCheck: false } };
  const inputs = {
    project: decodeProject({ name: "shop", services, volumes, networks, ...top }, findings),
    directory: "/shop",
    variables: {},
    isRemote,
    swarm: { ...unknownSwarm, nodeId: HERE, nodes, ...swarm },
    images: new Map(Object.keys(services).map((name) => [name, image])),
    fileAt: (path: string) => files.get(path),
  };
  const stack = translateProject(inputs, findings);
  checkComposeRemains(stack);
  findConflicts(stack, [], leftOver);
  const text = { problems: [...findings.problems].join("\n"), notes: [...findings.notes].join("\n") };
  return { ...parse(renderStackFile(stack)), ...text, stack };
}

const translateApp = (app: object, circumstances?: Circumstances) => translate({ app }, circumstances).services.app;
const volume = (source: string, read_only = false) => ({ type: "volume", source, target: `/${source}`, read_only });
const bind = (source: string, read_only = true) => ({ type: "bind", source, target: "/target", read_only });
const server = { healthcheck: { test: ["CMD", "true"] }, ports: [{ target: 80, published: "80" }] };

const ANONYMOUS = "shop_app_data-75d4be79";
const perSlot = (first: string) => `{{if eq .Task.Slot "1"}}${first}{{else}}${ANONYMOUS}-{{.Task.Slot}}{{end}}`;

function running(labels: object, spec: object = {}): Circumstances {
  const Spec = { Name: "shop_app", Labels: { "com.docker.stack.namespace": "shop", ...labels }, ...spec };
  return { swarm: { services: [deployedService({ Spec }, "")] } };
}

test("a service with a domain joins the proxy's network, and conflicts are found before any change", () => {
  const labels = { "skein.https.80.domains": "a.example.com" };
  const app = { networks: { default: null }, deploy: { labels } };
  const proxyNetwork = {
    Name: "skein-https",
    Scope: "swarm",
    Internal: true,
    Labels: { "skein.https.network": "true" },
  };
  const swarm = { swarmId: "swarm", networks: [proxyNetwork] };
  const { services, networks, problems } = translate({ app, db: { networks: { default: null } } }, { swarm });
  assert.deepEqual(
    [Object.keys(services.app.networks), Object.keys(services.db.networks)],
    [["default", "skein-https"], ["default"]],
  );
  assert.deepEqual([networks["skein-https"], problems], [{ name: "skein-https", external: true }, ""]);
  assert.match(translate({ app }, { swarm: { swarmId: "swarm" } }).problems, /first run: skein https enable/);
  assert.match(translate({ app, copy: app }, { swarm }).problems, /a\.example\.com is also the domain of app/);
  const top = { networks: { proxy: { name: "skein-https", external: true } } };
  for (const alone of [{ networks: { proxy: null } }, { network_mode: "bridge" }, {}]) {
    const { problems } = translate({ app: { ...alone, deploy: { labels } } }, { swarm, top });
    assert.match(problems, /needs an overlay network of its own/);
  }
  const owner = (stack: string) => [
    deployedService({ Spec: { Name: `${stack}_web`, Labels: { ...labels, "com.docker.stack.namespace": stack } } }, ""),
  ];
  assert.match(
    translate({ app }, { swarm: { ...swarm, services: owner("blog") } }).problems,
    /in use by service blog_web/,
  );
  assert.equal(translate({ app }, { swarm: { ...swarm, services: owner("shop") } }).problems, "");
  const both = [...owner("blog"), ...(running(labels).swarm?.services ?? [])];
  assert.equal(translate({ app }, { swarm: { ...swarm, services: both } }).problems, "");
});

test("services share a domain by its paths, and each gets the domain's password", () => {
  const PASSWORD = "skein.https.password";
  const site = (domains: string, more = {}) => ({
    networks: { default: null },
    deploy: { labels: { "skein.https.80.domains": domains, ...more } },
  });
  const web = site("a.example.com", { [PASSWORD]: "users" });
  const sites = { web, app: site("a.example.com/api"), mixed: site("a.example.com/b, b.example.com") };
  const users = { name: "shop_users", file: "/shop/private" };
  const { services, secrets, problems } = translate(sites, { top: { secrets: { users } } });
  assert.deepEqual(
    [services.app.deploy.labels[PASSWORD], services.mixed.deploy.labels[PASSWORD], secrets, problems],
    ["users", undefined, { users }, ""],
  );
  const changing = translate({ app: web, api: sites.app }, running({ [PASSWORD]: "earlier" }));
  assert.equal(changing.services.api.deploy.labels[PASSWORD], undefined);
  const problemsWith = (app: object) => translate({ web, app }).problems;
  assert.match(problemsWith(site("a.example.com/api", { [PASSWORD]: "others" })), /applies to all paths/);
  assert.match(
    problemsWith(site("b.example.com", { "skein.https.redirects": "a.example.com" })),
    /also the domain of web/,
  );
  assert.match(problemsWith(site("*.example.com")), /needs your own certificate/);
});

test("a secret that only a certificate label names is deployed, and other unused secrets are not", async () => {
  const labels = { "skein.https.80.domains": "a.example.com", "skein.https.certificate": "tls" };
  const services = { app: { networks: { default: null }, deploy: { labels } } };
  const tls = { name: "shop_tls", file: "/shop/private" };
  const secrets = { tls, unused: { name: "shop_unused", file: "/shop/private" } };
  const config = { name: "shop", services };
  assert.deepEqual(await withSiteSecrets(config, async () => ({ secrets })), { ...config, secrets: { tls } });
  const translated = translate(services, { top: { secrets } });
  assert.deepEqual([translated.secrets, translated.problems], [{ tls }, ""]);
});

test("all refusals are reported together, and --ignore drops only the key that it names", () => {
  const app = { cpuset: "0", privileged: false, security_opt: ["apparmor:own"], "x-own": 1, develop: {} };
  const services = { app, db_: { novel: 1, networks: { default: { ipv4_address: "10.0.0.2" } } } };
  const places = (ignore: string[]) =>
    translate(services, { ignore })
      .problems.match(/(?<=^services\.)[\w.]+/gm)
      .sort();
  assert.deepEqual(places([]), ["app.cpuset", "app.security_opt", "db_.networks.default.ipv4_address", "db_.novel"]);
  assert.deepEqual(places(["cpuset", "networks.ipv4_address"]), ["app.security_opt", "db_.novel"]);
  assert.match(translate(services, { ignore: ["cpuset"] }).notes, /cpuset: dropped.*\n.*develop: ignored/);
  assert.throws(() => places(["cpu"]), /no such key/);
});

test("conditions become skein.after and jobs, and a plain dependency passes on only its own waits", () => {
  const started = { condition: "service_started" };
  const { services } = translate({
    db: server,
    migrate: { depends_on: { db: { condition: "service_healthy" } } },
    app: { depends_on: { db: started, migrate: { condition: "service_completed_successfully" } } },
    proxy: { depends_on: { app: started, disabled: { condition: "service_healthy", required: false } } },
  });
  const waits = ["db", "migrate", "app", "proxy"].map((name) => services[name].deploy.labels["skein.after"]);
  assert.deepEqual(waits, [undefined, "db", "migrate", "migrate"]);
  assert.partialDeepStrictEqual(services.migrate.deploy, {
    mode: "replicated-job",
    restart_policy: { condition: "none" },
  });
});

test("a job gets no replicas while a service that it requires has none", () => {
  const jobReplicas = (db: object, migrate: object = {}, dependency: object = {}) => {
    const { services, notes } = translate({
      db,
      pool: { depends_on: { db: { condition: "service_started", ...dependency } } },
      migrate: { depends_on: { pool: { condition: "service_started" } }, ...migrate },
      app: { depends_on: { migrate: { condition: "service_completed_successfully" } } },
    });
    assert.equal(services.app.deploy.labels["skein.after"], "migrate");
    assert.equal(/does not run while db has no replicas/.test(notes), services.migrate.deploy.replicas === 0);
    return services.migrate.deploy.replicas;
  };
  assert.equal(jobReplicas({ scale: 0 }), 0);
  assert.equal(jobReplicas({ deploy: { replicas: 0 } }, { deploy: { mode: "replicated-job", replicas: 2 } }), 0);
  assert.equal(jobReplicas({}), undefined);
  assert.equal(jobReplicas({ scale: 0 }, {}, { required: false }), undefined);
  const labels = { "skein.schedule": "manual" };
  assert.equal(jobReplicas({ deploy: { mode: "replicated-job", replicas: 0, labels } }), undefined);
  assert.equal(jobReplicas({ scale: 0 }, { deploy: { mode: "replicated-job", labels } }), undefined);
});

test("a stopped service starts again unless it may be a finished script, still serves, or is not the command's own", () => {
  const mark = { "skein.compose.node": HERE };
  const outcome = (app: object, verdict: object, circumstances = running(mark)) => {
    const { stack } = translate({ app }, circumstances);
    const exited = { name: "shop_app", state: "ready", cause: "done", wanted: 2, serving: [] };
    if (servicesToStart(stack, [{ ...exited, ...verdict } as never]).includes("shop_app")) return "start";
    return /--force shop_app/.test([...stack.findings.notes].join()) ? "note" : "nothing";
  };
  const down = { state: "failed", cause: "stopped" };
  assert.equal(outcome(server, down), "start");
  assert.equal(outcome({}, down), "start");
  assert.equal(outcome({}, {}), "note");
  assert.equal(outcome(server, { ...down, serving: [{ tasks: 1 }] }), "note");
  assert.equal(outcome(server, down, running({})), "note");
  assert.equal(outcome(server, { serving: [{ tasks: 2 }] }), "nothing");
  assert.equal(outcome(server, { state: "pending", cause: "starting" }), "nothing");
  assert.equal(outcome(server, {}, running(mark, { Mode: { ReplicatedJob: {} } })), "nothing");
});

test("restart becomes a policy", () => {
  const policies = ["", "no", "unless-stopped", "on-failure:3"].map(
    (restart) => translateApp({ restart }).deploy.restart_policy,
  );
  assert.deepEqual(policies.map(Object.values), [["on-failure"], ["none"], ["any"], ["on-failure", 3]]);
  assert.match(translate({ app: { restart: "often" } }).problems, /not often/);
});

test("addresses, devices, limits, tmpfs, names and restrictions are kept", () => {
  const { services, stack } = translate({
    app: {
      ports: [
        { target: 80, published: "80", host_ip: "127.0.0.1" },
        { target: 80, published: "80", host_ip: "::1" },
        { target: 81, published: "81" },
        { target: 82, host_ip: "127.0.0.1" },
      ],
      devices: [{ source: "/dev/a", target: "/dev/b", permissions: "r" }],
      mem_limit: "9000000",
      cpus: 0.5,
      shm_size: "4096",
      tmpfs: ["/run:size=1k,mode=700"],
      container_name: "named",
      networks: { default: null },
      security_opt: ["no-new-privileges:true"],
    },
  });
  assert.equal(services.app.ports.length, 3);
  assert.partialDeepStrictEqual(services.app, {
    networks: { default: { aliases: ["named"] } },
    volumes: [{ tmpfs: { size: 1024 } }, { target: "/dev/shm", tmpfs: { size: 4096 } }],
    deploy: {
      resources: { limits: { cpus: "0.5", memory: "9000000" } },
      labels: {
        "skein.devices": "/dev/a:/dev/b:r",
        "skein.publish.address": "127.0.0.1",
        "skein.publish.80/tcp.address": "127.0.0.1,::1",
        "skein.publish.81/tcp.address": "0.0.0.0,::",
      },
    },
  });
  const spec = (ContainerSpec: object) => ({ Name: "shop_app", TaskTemplate: { ContainerSpec } });
  assert.deepEqual(
    extendServiceSpec(spec({ Mounts: [{ Target: "/run" }] }), stack),
    spec({ Mounts: [{ Target: "/run", TmpfsOptions: { Mode: 0o700 } }], Privileges: { NoNewPrivileges: true } }),
  );
});

test("only a stateless server updates start-first", () => {
  const order = (app: object, imageVolumes: string[] = []) =>
    translateApp({ ...server, ...app }, { imageVolumes }).deploy.update_config?.order;
  const servers = [
    {},
    { ports: [], expose: ["80"] },
    { ports: [], deploy: { labels: { "skein.https.80.domains": "a.example.com" } } },
    { healthcheck: { disable: true } },
    { volumes: [volume("data", true)] },
  ];
  for (const app of servers) assert.equal(order(app), "start-first");
  const others = [
    { ports: [] },
    { ports: [{ target: 80, mode: "host" }] },
    { network_mode: "host" },
    { mem_reservation: "1000000" },
    { deploy: { resources: { reservations: { cpus: 1 } } } },
    { volumes: [volume("data")] },
  ];
  for (const app of others) assert.equal(order(app), undefined);
  assert.equal(order({}, ["/data"]), undefined);
});

test("a service whose tasks keep running keeps its update order, and gets no label for expose", () => {
  const mark = { "skein.compose.node": HERE };
  const app = { expose: ["80", "53/udp", "8000-8005/tcp"] };
  assert.equal(translateApp(app).deploy.labels["skein.expose"], "80,8000-8005");
  const { update_config, labels } = translateApp(app, running(mark)).deploy;
  assert.deepEqual([update_config, labels["skein.expose"]], [undefined, undefined]);
  const config = { Order: "start-first" };
  const deployed = running({ ...mark, "skein.expose": "1" }, { UpdateConfig: config, RollbackConfig: config });
  const { deploy } = translateApp({ ...app, mem_reservation: "1000000" }, deployed);
  assert.deepEqual([deploy.update_config.order, deploy.labels["skein.expose"]], ["start-first", "80,8000-8005"]);
});

test("the deploy section wins", () => {
  const deploy = {
    labels: { "skein.placement.stay": "false" },
    restart_policy: { condition: "none" },
    update_config: { order: "stop-first" },
    placement: { constraints: ["node.role==worker"] },
  };
  const app = translateApp({ ...server, restart: "always", volumes: [volume("data", true), bind("/srv")], deploy });
  assert.partialDeepStrictEqual(app.deploy, deploy);
  assert.deepEqual(app.deploy.placement, deploy.placement);
});

test("a service without the mark gets no defaults", () => {
  for (const volumes of [[volume("data"), volume("")], [bind("/shop/public")]]) {
    const app = translateApp(
      { ...server, volumes, hostname: "{{.Node.ID}}" },
      { ...running({}), imageVolumes: ["/x"] },
    );
    assert.deepEqual([app.deploy, app.volumes.length, app.hostname], [undefined, volumes.length, "{{.Node.ID}}"]);
  }
});

test("values are interpreted only once", () => {
  for (const value of ["$a $$ $& ${", "{{.Node.ID}} {{{ }}", "'\"\\\n\r\t\u0085\u2028\u007f", "no", "010", ""]) {
    const written: string = translateApp({ environment: { VALUE: value } }).environment.VALUE;
    assert.equal(expand(written.replace(/\$(\$?)/g, "$1"), ""), value);
  }
  assert.equal(translateApp({ hostname: "{{.Node.ID}}", deploy: {} }).hostname, "{{.Node.ID}}");
});

test("an invalid template is reported with its place and a remedy that works, and without the value", () => {
  const problems = (TEXT: string, app: object = { deploy: {} }, circumstances?: Circumstances) =>
    translate({ app: { environment: { TEXT }, ...app } }, circumstances).problems;
  for (const value of ["private {{name}}", "private {{ .Name }}", "private {{"]) {
    assert.match(problems(value), /^services\.app\.environment\.TEXT: .*has a deploy section/);
    assert.match(problems(value, {}, running({})), /did not create/);
    assert.doesNotMatch(problems(value), /private/);
    const escaped = value.replace("{{", problems(value).split(" ").at(-1));
    assert.deepEqual([problems(escaped), expand(escaped, ""), problems(value, {})], ["", value, ""]);
  }
  assert.equal(problems("{{.Task.Slot}} {{.Service.Labels.tier}}", { deploy: { labels: { tier: "a" } } }), "");
});

test("a service with a dot in its name is renamed, and keeps its name as an alias", () => {
  const { services, problems, stack } = translate({
    "app.test": { networks: { default: null }, group_add: [4] },
    proxy: { depends_on: { "app.test": { condition: "service_healthy" } } },
  });
  assert.equal(problems, "");
  assert.deepEqual(services["app-test"].networks.default.aliases, ["app.test", "shop-app.test-1"]);
  assert.equal(services.proxy.deploy.labels["skein.after"], "app-test");
  assert.partialDeepStrictEqual(extendServiceSpec({ Name: "shop_app-test" }, stack), {
    TaskTemplate: { ContainerSpec: { Groups: ["4"] } },
  });
  assert.match(translate({ "a.b": {}, "a-b": {} }).problems, /a-b has that name too/);
});

test("the name of Compose's only container becomes an alias, which scaling leaves unchanged", () => {
  const aliases = (app: object, circumstances?: Circumstances) =>
    translateApp({ networks: { default: null }, ...app }, circumstances).networks.default.aliases;
  const deployed = (...Aliases: string[]) =>
    running({ "skein.compose.node": HERE }, { TaskTemplate: { Networks: [{ Aliases }] } });
  assert.deepEqual(aliases({}), ["shop-app-1"]);
  assert.deepEqual(aliases({ container_name: "named" }), ["named"]);
  assert.deepEqual(aliases({ scale: 2 }, deployed("app", "shop-app-1")), ["shop-app-1"]);
  for (const app of [{ scale: 2 }, { deploy: { mode: "global" } }]) assert.equal(aliases(app), undefined);
  for (const circumstances of [deployed("app"), running({})]) assert.equal(aliases({}, circumstances), undefined);
});

test("small read-only files of the project travel, and other paths keep the service on its first node", () => {
  const mounting = (mount: object, circumstances?: Circumstances) => translateApp({ volumes: [mount] }, circumstances);
  assert.partialDeepStrictEqual(mounting(bind("/shop/public")).configs, [{ target: "/target", mode: 0o555 }]);
  assert.partialDeepStrictEqual(mounting(bind("/shop/private")).secrets, [{ mode: 0o440, uid: "7", gid: "8" }]);
  const paths = ["/shop/empty", "/shop/large", "/shop/directory", "/shopping"];
  for (const mount of [bind("/shop/public", false), ...paths.map((path) => bind(path))]) {
    assert.deepEqual(mounting(mount).deploy.placement.constraints, [`node.id==${HERE}`]);
    assert.deepEqual(mounting(mount, running({ "skein.compose.node": THERE })).deploy.placement.constraints, [
      `node.id==${THERE}`,
    ]);
    const [{ source }] = mounting(mount, { isRemote: true }).volumes;
    assert.equal(source, mount.source === "/shopping" ? "/shopping" : `/srv/skein${mount.source}`);
  }
  assert.equal(
    translate({ app: { volumes: [bind("/shop/public")] }, writer: { volumes: [bind("/shop", false)] } }).configs,
    undefined,
  );
});

/** The labels and constraints of each service, without those that all of them get. */
function ties(services: object, circumstances?: Circumstances) {
  const translated: Record<string, { deploy?: { labels?: object; placement?: { constraints?: string[] } } }> =
    translate(services, circumstances).services;
  return Object.values(translated).map(({ deploy }) => {
    const labels = Object.entries(deploy?.labels ?? {}).filter(([key]) => !/\.(?:node|stay)$/.test(key));
    return [...labels.map(([key, value]) => `${key}=${value}`).sort(), ...(deploy?.placement?.constraints ?? [])].join(
      " ",
    );
  });
}

const SHARED = "skein.replica.volumes=shared";
const withOptions = {
  volumes: { data: { name: "shop_data", driver_opts: { o: "size=1g" } }, logs: { name: "shop_logs" } },
};

test("services that share plain volumes get no constraint", () => {
  const app = { volumes: [volume("data")] };
  const swarm = { volumeNodes: new Map([["shop_data", [THERE]]]) };
  const site = {
    web: { ...app, scale: 2 },
    shop_twin: app,
    both: { volumes: [volume("data"), volume("logs")], deploy: { placement: { constraints: ["node.role==worker"] } } },
    reader: { volumes: [volume("logs", true)] },
    alone: { volumes: [{ type: "volume", target: "/own" }] },
    backup: { ...app, deploy: { labels: { "skein.volume.access": "live" } } },
  };
  assert.deepEqual(ties(site, { swarm }), [
    SHARED,
    SHARED,
    "node.role==worker",
    SHARED,
    SHARED,
    "skein.volume.access=live",
  ]);
  const { services, problems, notes } = translate(site, { swarm });
  assert.deepEqual([services.reader.deploy.labels["skein.placement.stay"], problems], ["true", ""]);
  assert.doesNotMatch(notes, /separate copies/);

  const apart = { volumeNodes: new Map([...swarm.volumeNodes, ["shop_logs", [HERE]]]) };
  const chain = { app, both: { volumes: [volume("data"), volume("logs")] } };
  assert.match(translate(chain, { swarm: apart }).problems, /data on there, here; .*skein service move/);
});

test("storage that pins cannot follow still ties its users to a node", () => {
  const app = { volumes: [volume("data")] };
  const swarm = { volumeNodes: new Map([["shop_data", [THERE]]]) };
  const nodesOf = (services: object, circumstances?: Circumstances) =>
    ties(services, circumstances).map((text) => /node\.\w+==(\w+)/.exec(text)?.[1]);
  const top = withOptions;
  assert.deepEqual(nodesOf({ app: { ...app, scale: 2 } }, { swarm, top }), [THERE]);
  const both = { volumes: [volume("data"), volume("logs")] };
  assert.deepEqual(nodesOf({ app, both }, { swarm, top }), [THERE, THERE]);
  assert.deepEqual(nodesOf({ both, last: { volumes: [volume("logs")] } }, { swarm, top }), [undefined, undefined]);
  const anchored = { app, backup: { volumes: [volume("data"), bind("/srv")] } };
  assert.deepEqual(nodesOf(anchored), [HERE, HERE]);
  assert.match(translate(anchored, { swarm }).problems, /paths of here, but the volume shop_data is on there/);
  const agent = { ...app, deploy: { mode: "global", placement: { constraints: ["node.hostname==there"] } } };
  assert.deepEqual(nodesOf({ app, agent }), ["there", "there"]);
});

test("earlier constraints and labels are dropped, and replicas that are spread do not begin to share", () => {
  const app = { volumes: [volume("data")], scale: 2 };
  const deployed = (labels: object, Constraints: string[], holders: string[]) => ({
    swarm: {
      ...running(
        { "skein.compose.node": HERE, ...labels },
        { Mode: { Replicated: { Replicas: 2 } }, TaskTemplate: { Placement: { Constraints } } },
      ).swarm,
      volumeNodes: new Map([["shop_data", holders]]),
    },
  });
  for (const labels of [{}, { "skein.replica.volumes": "shared", "skein.placement.writers": "multiple" }])
    assert.deepEqual(ties({ app }, deployed(labels, [`node.id==${THERE}`], [THERE])), [SHARED]);
  const spread = deployed({ "skein.replica.volumes": "separate" }, [], [HERE, THERE]);
  const placed = { ...app, deploy: { placement: { constraints: ["node.role==worker"] } } };
  assert.deepEqual([ties({ app }, spread), ties({ placed }, spread)], [[""], ["node.role==worker"]]);
  const cluster = { app: { ...app, deploy: { labels: { "skein.replica.volumes": "separate" } } } };
  assert.deepEqual([ties(cluster, spread), translate(cluster, spread).notes], [["skein.replica.volumes=separate"], ""]);
});

test("an image's volume below a pinned one is derived only if it exists, or if its node would not keep the files", () => {
  const target = "/data/db";
  const derived = "shop_app_data-db";
  const hasOwn = (circumstances: Circumstances = {}, app: object = {}, others = {}) =>
    translate(
      { app: { volumes: [volume("data")], ...app }, ...others },
      { imageVolumes: [target], ...circumstances },
    ).services.app.volumes.some((mount: { source?: string }) => mount.source?.startsWith(derived));
  const [key = ""] = Object.keys(translate({ app: {} }, { imageVolumes: [target] }).volumes);
  const deployed = (...Mounts: object[]) =>
    running({ "skein.compose.node": HERE }, { TaskTemplate: { ContainerSpec: { Mounts } } });
  const outer = { Type: "volume", Source: "shop_data", Target: "/data" };
  const unpinned = { deploy: { labels: { "skein.placement.stay": "false" } } };
  const mixed = nodes.map((node) => ({ ...node, runsDocker: node.id === THERE }));
  const heldBy = (id: string) => ({ swarm: { nodes: mixed, volumeNodes: new Map([["shop_data", [id]]]) } });

  assert.ok(!hasOwn());
  assert.ok(!hasOwn(heldBy(HERE)));
  assert.ok(!hasOwn({ swarm: { imageVolumeHolders: ["shop_data"] } }, unpinned));
  assert.ok(!hasOwn({ swarm: { pinnedVolumes: ["shop_data"] } }, unpinned));
  assert.ok(!hasOwn({}, unpinned, { writer: { volumes: [volume("data")] } }));
  assert.ok(!hasOwn({}, { deploy: { labels: { "skein.volume.access": "live" } } }));

  const volumes = new Map([[target, "0abc".repeat(16)]]);
  const containers = [{ name: "c", nodeId: HERE, service: "app", replica: 1, hostname: "", volumes } as never];
  const { adoptions } = translate({ app: {} }, { imageVolumes: [target], swarm: { containers } }).stack;
  for (const swarm of [
    { containers },
    { adoptedVolumes: adoptions },
    { volumeNodes: new Map([[key, [THERE]]]) },
    { pinnedVolumes: ["shop_data", key] },
    { nodes: mixed },
  ])
    assert.ok(hasOwn({ swarm }), Object.keys(swarm).join());
  assert.ok(hasOwn(heldBy(THERE)));
  assert.ok(hasOwn(deployed(outer, { Type: "volume", Source: key, Target: target })));
  assert.ok(hasOwn({ top: { volumes: { data: { name: "shop_data", driver_opts: { type: "nfs" } } } } }));
  for (const app of [
    unpinned,
    { deploy: { mode: "global" } },
    { volumes: [{ ...volume("data"), target: "/dat" }] },
    { volumes: [{ ...bind("/srv", false), target: "/data" }] },
    { volumes: [{ ...volume("data"), target: "/" }], tmpfs: ["/data"] },
    { volumes: [volume("data"), { type: "volume", target }] },
  ])
    assert.ok(hasOwn({}, app), JSON.stringify(app));
});

test("a spec says which volumes further replicas share, unless that would change a deployed service", () => {
  const sharing = (app: object, circumstances: Circumstances = {}) => {
    const { services, volumes } = translate({ app }, { imageVolumes: ["/data"], ...circumstances });
    return [services.app.deploy.labels["skein.replica.volumes"], volumes[ANONYMOUS].name];
  };
  const deployed = (Source: string, labels = {}) =>
    running(
      { "skein.compose.node": HERE, ...labels },
      {
        Mode: { Replicated: { Replicas: 1 } },
        TaskTemplate: { ContainerSpec: { Mounts: [{ Type: "volume", Source, Target: "/data" }] } },
      },
    );
  const declared = ["shared", perSlot(ANONYMOUS)];
  assert.deepEqual(sharing({ platform: "linux/amd64" }), declared);
  assert.deepEqual(sharing({}, deployed(perSlot(ANONYMOUS), { "skein.replica.volumes": "shared" })), declared);
  assert.deepEqual(sharing({}, deployed(ANONYMOUS)), [undefined, ANONYMOUS]);
  assert.deepEqual(sharing({ scale: 2 }, deployed(ANONYMOUS)), declared);
  for (const placement of [{ constraints: ["node.platform.arch==x86_64"] }, { max_replicas_per_node: 1 }])
    assert.deepEqual(sharing({ deploy: { placement } }), [undefined, perSlot(ANONYMOUS)]);
  for (const deploy of [
    { mode: "global" },
    { mode: "replicated-job" },
    { labels: { "skein.placement.stay": "false" } },
  ])
    assert.equal(sharing({ deploy })[1], ANONYMOUS);
});

test("a single replica's anonymous volume decides the node of the services that it shares another with", () => {
  const app = { volumes: [volume("logs")] };
  const swarm = { volumeNodes: new Map([[ANONYMOUS, [THERE]]]) };
  const top = { volumes: { logs: { name: "shop_logs", driver_opts: { type: "tmpfs" } } } };
  const { services } = translate({ app, other: app }, { swarm, top, imageVolumes: ["/data"] });
  assert.deepEqual(services.other.deploy.placement.constraints, [`node.id==${THERE}`]);
});

test("only a replaced or stopped service that waits for a job, and writes to its data, stops during it", () => {
  const depends_on = { job: { condition: "service_completed_successfully" } };
  const stops = ({ app = {}, mount = volume("data"), Image = "new", resumed = [] as string[], Replicas = 1 }) => {
    const { stack } = translate(
      { app: { volumes: [volume("data")], depends_on, ...app }, job: { volumes: [mount] }, between: { depends_on } },
      running({ "skein.compose.node": HERE }),
    );
    const [before, after] = ["old", Image].map((Image) => ({ TaskTemplate: { ContainerSpec: { Image } } }));
    const services = [
      { name: "shop_app", before: { ...before, Mode: { Replicated: { Replicas } } }, after },
      { name: "shop_job", after: { Mode: { ReplicatedJob: {} } } },
    ];
    return findJobWriters(stack, { comparison: { services }, completing: [], resumed } as never).length > 0;
  };
  assert.ok(stops({}));
  assert.ok(stops({ Image: "old", resumed: ["shop_app"] }));
  assert.ok(stops({ app: { depends_on: { between: { condition: "service_started" } } } }));
  assert.ok(stops({ app: { volumes: [bind("/data/db", false)] }, mount: bind("/data", false) }));
  assert.ok(stops({ Image: "old", mount: volume("logs"), Replicas: 0 }));
  assert.ok(!stops({ Image: "old" }));
  assert.ok(!stops({ app: { depends_on: {} } }));
  assert.ok(!stops({ app: { deploy: { labels: { "skein.placement.writers": "multiple" } } } }));
  for (const mount of [volume("data", true), volume("logs")]) assert.ok(!stops({ mount }));
});

test("new services that reserve more memory than their only node has are refused", () => {
  const swarm = { nodes: nodes.map((node) => ({ ...node, memoryBytes: 100 * 2 ** 20 })) };
  const problems = (mebibytes: number, volumes: object[]) => {
    const app = { mem_reservation: String(mebibytes * 2 ** 20), volumes };
    return translate({ app, db: app }, { swarm }).problems;
  };
  assert.match(problems(60, [bind("/data")]), /here has 20 MiB less memory than is reserved for app, db/);
  assert.equal(problems(50, [bind("/data")]), "");
  assert.equal(problems(60, []), "");
});

test("separate copies of a volume are named, with a remedy that is not a move", () => {
  const app = { volumes: [volume("data")] };
  const volumeNodes = new Map([["shop_data", [HERE, THERE]]]);
  const swarm = { ...running({ "skein.compose.node": HERE }).swarm, volumeNodes };
  const advice = /separate copies of shop_data on here, there.*skein service release/;
  assert.match(translate({ app }, { swarm }).notes, advice);
  const { problems } = translate({ app: { ...app, scale: 3 } }, { swarm, top: withOptions });
  assert.match(problems, advice);
  assert.doesNotMatch(problems, /service move/);
});

test("a renamed database is not deployed beside its former self, whatever its image", () => {
  const Mount = { Type: "volume", Source: "shop_data", Target: "/data/" };
  const deployed = (Name: string, Replicas = 1, mount: object = {}) => {
    const TaskTemplate = { ContainerSpec: { Image: Name, Mounts: [{ ...Mount, ...mount }] } };
    const Labels = { "com.docker.stack.namespace": "shop", "skein.compose.node": HERE };
    return deployedService({ Spec: { Name, Labels, Mode: { Replicated: { Replicas } }, TaskTemplate } }, "");
  };
  const old = deployed("shop_db");
  const known = ["shop_data", "/srv"].map((source) => ({ service: "shop_db", source }));
  const problems = (services: SwarmSurvey["services"], pg: object = {}, leftOver = ["shop_db"], databases = known) =>
    translate({ pg: { volumes: [volume("data")], ...pg } }, { swarm: { services, databases }, leftOver }).problems;
  const refusal = /^services\.pg: shop_db has left the file, but still writes to .*--prune/;
  assert.match(problems([old]), refusal);
  assert.match(problems([old, deployed("shop_pg", 0)]), refusal);
  assert.match(problems([old, deployed("shop_pg", 1, { Source: "other" })]), refusal);
  const bound = deployed("shop_db", 1, { Type: "bind", Source: "/srv/", Target: "/target" });
  assert.match(problems([bound], { volumes: [bind("/srv", false)] }), refusal);

  assert.equal(problems([old], {}, []), "");
  assert.equal(problems([old], {}, ["shop_db"], []), "", "a renamed worker shares the volume");
  assert.equal(problems([old, deployed("shop_pg")]), "");
  assert.equal(problems([deployed("shop_db", 0)]), "");
  for (const mount of [{ ReadOnly: true }, { Target: "/backup" }, { VolumeOptions: { Subpath: "part" } }])
    assert.equal(problems([deployed("shop_db", 1, mount)]), "");
  for (const pg of [
    { scale: 0 },
    { volumes: [volume("data", true)] },
    { deploy: { labels: { "skein.placement.writers": "multiple" } } },
    { deploy: { labels: { "skein.placement.stay": "false" } } },
  ])
    assert.equal(problems([old], pg), "");
});

test("an image's volume gets a lasting name, or continues Compose's once that has stopped", () => {
  const volumes = new Map([["/data", "0abc".repeat(16)]]);
  const stopped = {
    name: "shop-app-1",
    nodeId: THERE,
    service: "app",
    replica: 1,
    isRunning: false,
    startsAtBoot: false,
    hostname: "",
    volumes,
  };
  const beside = (...containers: (typeof stopped)[]) =>
    translate({ app: {} }, { imageVolumes: ["/data/"], swarm: { containers } });
  assert.deepEqual(Object.values(beside().volumes), [{ name: perSlot(ANONYMOUS) }]);
  assert.deepEqual(
    [Object.values(beside(stopped).volumes), beside(stopped).problems],
    [[{ name: perSlot("0abc".repeat(16)) }], ""],
  );
  assert.match(beside({ ...stopped, isRunning: true }).problems, /Compose on there.*anonymous.*docker stop shop-app-1/);
  assert.match(
    beside({ ...stopped, startsAtBoot: true, hostname: "" }).problems,
    /docker update --restart=no shop-app-1/,
  );
  const withPath = translate({ app: { volumes: [bind("/srv", false)] } }, { swarm: { containers: [stopped] } });
  assert.match(withPath.problems, /mounted paths of there, not of here/);
});

test("ports in use, missing external objects and unusable contents are problems", () => {
  const external = { shared: { name: "shared", external: true } };
  const top = { networks: external, volumes: external, configs: external, secrets: { key: { file: "/shop/empty" } } };
  const { problems } = translate({ app: { ...server, secrets: [{ source: "key" }] }, other: server }, { top });
  assert.match(problems, /is empty.*already publishes 80.*no network shared.*swarm's configs.*the volume shared/s);
});

test("an external volume with options on one node keeps its users there, and a plain one does not", () => {
  const top = { volumes: { data: { name: "share", external: true } } };
  const app = { volumes: [volume("data")] };
  const reported = (hasOptions: boolean) => new Map([["share", hasOptions]]);
  const constraints = (holders: string[], { swarm }: Circumstances = {}, hasOptions = reported(true)) =>
    translateApp(app, { top, swarm: { ...swarm, hasOptions, volumeNodes: new Map([["share", holders]]) } }).deploy
      .placement?.constraints;
  const deployed = (Constraints: string[]) =>
    running(
      { "skein.compose.node": HERE },
      { TaskTemplate: { ContainerSpec: { Mounts: [{ Source: "share" }] }, Placement: { Constraints } } },
    );
  const there = [`node.id==${THERE}`];
  assert.deepEqual(constraints([THERE]), there);
  assert.deepEqual(constraints([THERE], deployed(there)), there);
  assert.equal(constraints([THERE], deployed([])), undefined);
  assert.equal(constraints([HERE, THERE]), undefined);
  for (const earlier of [{}, deployed(there)]) assert.equal(constraints([THERE], earlier, reported(false)), undefined);
  // The volume's node is down.
  assert.deepEqual(constraints([THERE], deployed(there), new Map()), there);
  assert.equal(constraints([THERE], deployed([]), new Map()), undefined);
  const spread = { ...app, deploy: { placement: { max_replicas_per_node: 1 } } };
  assert.match(
    translate({ spread }, { top, swarm: { hasOptions: reported(true), volumeNodes: new Map([["share", [THERE]]]) } })
      .notes,
    /warning: share was found on there/,
  );
});

test("new shared volumes with options avoid a drained manager", () => {
  const swarm = { nodes: nodes.map((node) => ({ ...node, acceptsTasks: node.id !== HERE })) };
  const { deploy } = translateApp({ volumes: [volume("data")], scale: 2 }, { swarm, top: withOptions });
  assert.deepEqual(deploy.placement.constraints, [`node.id==${THERE}`]);
});

test("a volume that has moved counts only on its new node", () => {
  const left = { name: "data", nodeId: HERE, movedTo: "there" };
  const current = { name: "data", nodeId: THERE };
  assert.deepEqual(locateVolumes([left, current], new Map()), [current]);
  assert.deepEqual(locateVolumes([left], new Map([["there", THERE]])), [current]);
});

test("a plain dependency fills a new shared volume first", () => {
  const waits = (mount: object, swarm: Partial<SwarmSurvey> = {}) => {
    const app = { volumes: [mount], depends_on: { origin: { condition: "service_started" } } };
    return translate({ app, origin: { volumes: [volume("data")] } }, { swarm }).services.app.deploy.labels[
      "skein.after"
    ];
  };
  const volumeNodes = new Map([["shop_data", [HERE]]]);
  const { swarm } = running({ "skein.compose.node": HERE, "skein.after": "origin" });
  assert.equal(waits(volume("data", true)), "origin");
  assert.equal(waits(volume("data"), { ...swarm, volumeNodes }), "origin");
  assert.equal(waits(volume("data"), { volumeNodes }), undefined);
  assert.equal(waits(volume("logs")), undefined);
  assert.equal(waits({ ...volume("data"), volume: { nocopy: true } }), undefined);
});

test("secrets and configs keep their files' permissions", () => {
  const top = { secrets: { key: { file: "/shop/private" } }, configs: { script: { file: "/shop/public" } } };
  const [key, script] = [{ source: "key" }, { source: "script" }];
  const references = (app: object, circumstances?: Circumstances) => {
    const { secrets, configs } = translateApp({ secrets: [key], configs: [script], ...app }, { top, ...circumstances });
    return [...secrets, ...configs];
  };
  const executable = { ...script, mode: 0o555 };
  assert.deepEqual(references({}), [{ ...key, mode: 0o440, uid: "7", gid: "8" }, executable]);
  assert.deepEqual(references({ secrets: [{ ...key, mode: "0444" }] }), [{ ...key, mode: 0o444 }, executable]);
  assert.deepEqual(references({ deploy: {} }), [key, executable]);
  assert.deepEqual(references({}, running({})), [key, script]);
});

test("a build's secret is not stored in the swarm", () => {
  const app = { build: { secrets: [{ source: "token" }] } };
  assert.equal(translate({ app }, { top: { secrets: { token: { file: "/shop/private" } } } }).secrets, undefined);
});

test("a job that nothing waits for gets a note on how to make it a server", () => {
  const job = running({ "skein.compose.node": HERE }, { Mode: { ReplicatedJob: {} } });
  assert.match(translate({ app: server }, job).notes, /remains a job.*service rm shop_app/);
});

function planText(before: object, after: object, completing: string[] = []): string {
  const services = [{ name: "app", before, after, changed: before !== after, warnings: [] }];
  const comparison = { services, networks: ["new"], contents: [], others: [], warnings: [] };
  return planLines({
    comparison,
    swarm: unknownSwarm,
    networks: [],
    removed: [],
    started: [],
    failed: [],
    completing,
  } as never).join("\n");
}

test("the plan continues a running job unless the job has changed", () => {
  const job = { Mode: { ReplicatedJob: {} } };
  assert.match(planText(job, job), /run again +job app$/);
  assert.match(planText(job, job, ["app"]), /continue +job app/);
  assert.match(planText(job, { ...job, Labels: { version: "2" } }, ["app"]), /run again.*stops the run/s);
});

test("the plan does not call the first replica's volume left over", () => {
  const spec = (scale: number) => {
    const { volumes } = translate({ app: { scale } }, { imageVolumes: ["/data"] }).stack.objects;
    const Mounts = Object.values<{ name: string }>(volumes).map(({ name }) => ({ Type: "volume", Source: name }));
    return { TaskTemplate: { ContainerSpec: { Mounts } } };
  };
  assert.doesNotMatch(planText(spec(1), spec(2)), /left over/);
  assert.match(planText(spec(1), {}), /left over/);
});

test("a proxy that reads container labels gets a warning", () => {
  const notes = (...command: string[]) => translate({ proxy: { image: "traefik:3", command } }).notes;
  assert.match(notes("--providers.docker=true"), /only the containers on its own node/);
  assert.equal(notes("--providers.swarm"), "");
  assert.equal(notes("--providers.docker=false", "--providers.docker.exposedbydefault=false"), "");
});

test("the plan names changed variables and commands without their values", () => {
  const spec = (Image: string, ...Env: string[]) => ({ TaskTemplate: { ContainerSpec: { Image, Env, Args: Env } } });
  assert.deepEqual(specChanges(spec("app:1", "A=old", "B=old"), spec("app:2", "B=new", "C=new")), [
    'Image: "app:1" -> "app:2"',
    "variable A: removed",
    "variable B: changed",
    "variable C: added",
    "Args: changed",
  ]);
});

test("without Docker's clients, the command says what to install", () => {
  const env = { PATH: "/nowhere", SKEIN_PROGRAMS: "/nowhere", DOCKER_HOST: "unix:///nowhere" };
  const { stderr } = spawnSync(process.execPath, ["src/cli/main.ts", "deploy"], { env, encoding: "utf8" });
  assert.match(stderr, /needs the docker command.*\n.*docker-ce-cli/);
});

test("a service that uses its own name as an address gets it as its host name, or a warning", () => {
  const checked = { healthcheck: { test: ["CMD", "pg_isready", "-h", "app"] } };
  for (const app of [checked, { command: ["--listen=app:80"] }, { environment: { URL: "http://app/" } }])
    assert.equal(translateApp(app).hostname, "app");
  assert.equal(translateApp({ container_name: "broker", command: ["broker:9092"] }).hostname, "broker");
  for (const word of ["app", "http://app.example", "my-app:80", "postgres://app:secret@db"])
    assert.equal(translateApp({ command: [word] }).hostname, undefined);
  for (const Hostname of ["app", undefined]) {
    const deployed = running({ "skein.compose.node": HERE }, { TaskTemplate: { ContainerSpec: { Hostname } } });
    assert.equal(translateApp(checked, deployed).hostname, Hostname);
  }
  assert.match(translate({ app: { ...checked, scale: 2 } }).notes, /can lead to another task/);
});

test("services that share only a tmpfs volume share a node", () => {
  const app = { volumes: [volume("data")] };
  const top = { volumes: { data: { name: "shop_data", driver_opts: { type: "tmpfs" } } } };
  const { services } = translate({ app, proxy: app }, { top });
  assert.deepEqual(services.proxy.deploy.placement, { constraints: [`node.id==${HERE}`] });
  assert.equal(translateApp(app, { top }).deploy.placement, undefined);
});

test("the plan warns of split volumes, of an arbitrary host, and of volume options that do not apply", () => {
  const volumes = [volume("data")];
  const notes = (app: object, ...constraints: string[]) =>
    translate({ app: { ...app, deploy: { replicas: 2, placement: { constraints } } } }).notes;
  assert.match(notes({ volumes }, "node.role==worker"), /separate copies of shop_data/);
  assert.match(notes({ network_mode: "host" }), /any node/);
  assert.equal(notes({ volumes, network_mode: "host" }, "node.hostname == here"), "");
  for (const Options of [undefined, { device: ":/old" }]) {
    const Mounts = [{ Source: "shop_data", VolumeOptions: { DriverConfig: { Options } } }];
    const deployed = running({}, { TaskTemplate: { ContainerSpec: { Mounts } } });
    assert.equal(translate({ app: { volumes } }, deployed).notes.includes("old options"), !!Options);
  }
});

test("a profile that is enabled after Compose's containers are gone finds its anonymous volume", () => {
  const name = "f".repeat(64);
  const stopped = { name: "shop-app-1", nodeId: HERE, isRunning: false, startsAtBoot: false, hostname: "" };
  const containers = [{ ...stopped, service: "app", replica: 1, volumes: new Map([["/data", name]]) }];
  const { stack } = translate({ web: {} }, { swarm: { containers } });
  const later = translate({ app: {} }, { swarm: { adoptedVolumes: stack.adoptions }, imageVolumes: ["/data"] });
  assert.deepEqual(Object.values(later.volumes), [{ name: perSlot(name) }]);
});

test("names that a swarm cannot use are changed, and stay distinct", () => {
  const long = `worker-${"0".repeat(60)}`;
  const names = [`${long}1`, `${long}2`, "db_", "db-", "db"];
  const networks = { "a.b": { name: "shop_a.b" }, "a-b": { name: "shop_a-b" }, [long]: { name: `shop_${long}` } };
  const services = Object.fromEntries(names.map((name) => [name, { networks: { "a.b": null } }]));
  const app = { depends_on: { [`${long}1`]: { condition: "service_healthy" } } };
  const result = translate({ ...services, app }, { top: { networks } });
  const keys = Object.keys(result.services);
  const networkNames = Object.values<{ name: string }>(result.networks).map(({ name }) => name);
  assert.deepEqual([result.problems, keys.length, new Set(networkNames).size], ["", 6, 3]);
  for (const name of [...keys.map((key) => `shop_${key}`), ...networkNames])
    assert.match(name, /^[a-z0-9][\w-]{0,61}[a-z0-9]$/);
  // Later versions must find the same objects.
  assert.deepEqual([keys[2], networkNames[0]], ["db_-a5176ff7", "shop_a-b-5e5e4756"]);
  assert.ok(result.services[keys[0] ?? ""].networks["a.b"].aliases.includes(`${long}1`));
  assert.equal(result.services.app.deploy.labels["skein.after"], keys[0]);
  assert.match(translate({ app: {} }, { top: { name: long } }).problems, /shorten it with -p/);
});

test("options without an effect are accepted", () => {
  const security_opt = ["label=disable", "label:type:svirt_t", "apparmor=docker-default", "seccomp:builtin"];
  const { problems, notes, stack } = translate({ app: { security_opt, userns_mode: "host", ipc: "shareable" } });
  assert.deepEqual([problems, stack.services[0].extension], ["", { Privileges: {} }]);
  assert.match(notes, /label=disable\): ignored/);
  assert.match(translate({ app: { ipc: "host" } }).problems, /share no namespaces/);
});

test("a path that every node has ties no new service, and a deployed one keeps its placement", () => {
  const tie = { constraints: [`node.id==${HERE}`] };
  const deploy = (mount: object, circumstances?: Circumstances) =>
    translateApp({ volumes: [mount] }, circumstances).deploy;
  const deployed = (Constraints: string[], ...paths: string[]) => {
    const Mounts = paths.map((Source) => ({ Type: "bind", Source }));
    return running(
      { "skein.compose.node": HERE },
      { TaskTemplate: { ContainerSpec: { Mounts }, Placement: { Constraints } } },
    );
  };
  for (const path of ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo/UTC", "/dev/urandom", "/lib/modules"]) {
    assert.deepEqual(deploy(bind(path, false)), deploy({ type: "tmpfs", target: "/tmp" }));
    assert.deepEqual(deploy(bind(path), deployed(tie.constraints, path)).placement, tie);
    assert.equal(deploy(bind(path), deployed([], path)).placement, undefined);
    assert.equal(deploy(bind(path), deployed(tie.constraints, path, "/srv")).placement, undefined);
    assert.deepEqual(deploy(bind(path), { swarm: { partlyMissingPaths: [path] } }).placement, tie);
  }
  for (const path of ["/var/run/docker.sock", "/etc/passwd", "/proc", "/etc/localtime.old"])
    assert.deepEqual(deploy(bind(path)).placement, tie);
});

test("only the anonymous volumes of the reporting node are adopted", () => {
  const anonymous = "e".repeat(64);
  const outcome = (name: string, holders: string[], app: object = {}, adoptedVolumes = new Map()) => {
    const stopped = { name: "planted", nodeId: THERE, isRunning: false, startsAtBoot: false, hostname: "", replica: 1 };
    const containers = ["app", "disabled"].map((service) => ({
      ...stopped,
      service,
      volumes: new Map([["/data", name]]),
    }));
    const swarm = { containers, adoptedVolumes, volumeNodes: new Map([[name, holders]]) };
    return translate({ app }, { swarm, imageVolumes: ["/data"] });
  };
  const adopted = outcome(anonymous, [THERE]);
  assert.deepEqual([adopted.problems, adopted.stack.adoptions.size], ["", 2]);
  for (const [name, holders, problem] of [
    ["vault", [THERE], /not anonymous/],
    [anonymous, [THERE, HERE], /also on here/],
  ] as const) {
    const { problems, stack, volumes } = outcome(name, [...holders]);
    assert.match(problems, problem);
    assert.deepEqual([stack.adoptions.size, Object.values(volumes)], [0, [{ name: perSlot(ANONYMOUS) }]]);
  }
  const elsewhere = { deploy: { placement: { constraints: ["node.hostname != there"] } } };
  assert.match(outcome(anonymous, [THERE], elsewhere).problems, /exclude that node/);
  const moved = outcome(anonymous, [HERE], {}, adopted.stack.adoptions);
  assert.deepEqual([moved.problems, Object.values(moved.volumes)], ["", [{ name: perSlot(anonymous) }]]);
});

test("pinned replicas keep the host names of Compose's containers, unless the file or the service needs another", () => {
  const container = (replica: number, hostname: string, nodeId = HERE) =>
    ({ name: `shop-app-${replica}`, nodeId, service: "app", replica, hostname, volumes: new Map() }) as never;
  const [first, second] = ["0123456789ab", "ba9876543210"];
  const containers = [container(2, second), container(1, first), container(0, "aaaaaaaaaaaa")];
  const pinned = { volumes: [volume("data")] };
  const { services, notes } = translate({ app: pinned }, { swarm: { containers } });
  const template = services.app.hostname;
  const nameOfSlot = (slot: bigint) =>
    expand(template, templateContext(create(TaskSchema, { slot }), create(NodeDescriptionSchema)));
  assert.deepEqual([1n, 2n, 3n].map(nameOfSlot), [first, second, ""]);
  assert.match(notes, /keeps the host name that it had under Compose: 0123456789ab, ba9876543210/);

  const hostnameOf = (app: object, swarm: object = { containers }) => translateApp(app, { swarm }).hostname;
  const deployed = (Hostname: string) =>
    running({ "skein.compose.node": HERE }, { TaskTemplate: { ContainerSpec: { Hostname } } }).swarm;
  assert.equal(hostnameOf(pinned, deployed(template)), template);
  assert.equal(hostnameOf({ ...pinned, hostname: "own" }, deployed(template)), "own");
  assert.equal(hostnameOf(pinned, deployed("removed-from-the-file")), undefined);
  assert.equal(hostnameOf(pinned, { ...deployed(""), containers }), undefined);
  assert.equal(hostnameOf({}), undefined);
  assert.equal(hostnameOf({ volumes: [volume("data"), bind("/var/run/docker.sock")] }), undefined);
  assert.equal(hostnameOf(pinned, { containers: [container(1, "{{.Node.ID}}")] }), undefined);

  const warningOf = (app: object, containers: never[]) => translate({ app }, { swarm: { containers } }).notes;
  assert.match(warningOf(pinned, [container(1, first), container(1, second, THERE)]), /warning.*on several nodes/);
  const checksItself = { ...pinned, healthcheck: { test: ["CMD", "check", "app:80"] }, networks: { default: null } };
  assert.match(warningOf(checksItself, [container(1, first)]), /warning: its host name changes from 0123456789ab/);
});

test("a copy of a project gets no second server on its database, but may share other directories", () => {
  const Mounts = ["/srv/pg", "/srv/media"].map((Source) => ({ Type: "bind", Source, Target: "/target" }));
  const deployed = (Name: string, stack: string) => {
    const Spec = { Name, Labels: { "com.docker.stack.namespace": stack }, Mode: { Replicated: { Replicas: 1 } } };
    return deployedService({ Spec: { ...Spec, TaskTemplate: { ContainerSpec: { Mounts } } } }, "");
  };
  const problems = (db: object, nodeId = HERE, ...others: SwarmSurvey["services"]) => {
    const databases = [{ service: "main_db", source: "/srv/pg", nodeId }];
    return translate({ db }, { swarm: { services: [deployed("main_db", "main"), ...others], databases } }).problems;
  };
  const db = { volumes: [bind("/srv/pg", false)] };
  assert.match(problems(db), /main_db writes to the database in \/srv\/pg, .* add -p main\. .*own directory/);
  assert.match(problems({ ...db, deploy: { labels: { "skein.placement.stay": "false" } } }), /main_db writes/);
  assert.equal(problems(db, THERE), "");
  assert.equal(problems(db, HERE, deployed("shop_db", "shop")), "", "it is deployed like that already");
  for (const other of [
    { volumes: [bind("/srv/media", false)] },
    { volumes: [bind("/srv/pg")] },
    { ...db, deploy: { mode: "replicated-job" } },
    { ...db, deploy: { labels: { "skein.placement.writers": "multiple" } } },
  ])
    assert.equal(problems(other), "");
});

test("a service that calls its host stays on the project's node, unless that would stop or move it", () => {
  const extra_hosts = ["host.docker.internal=host-gateway"];
  const app = { extra_hosts, environment: { DB: "postgres://me@host.docker.internal:5432/shop" } };
  const constraints = (service: object, circumstances?: Circumstances) => {
    const { services, problems } = translate({ app: service }, circumstances);
    assert.equal(problems, "");
    return services.app.deploy.placement?.constraints ?? [];
  };
  const tied = [`node.id==${HERE}`];
  assert.deepEqual(constraints(app), tied);
  assert.match(translate({ app }).notes, /^services\.app: stays on here, which it calls as host\.docker\.internal$/);
  assert.deepEqual(constraints({ extra_hosts: ["db:host-gateway"], command: ["psql", "--host=db"] }), tied);
  assert.deepEqual(constraints({ extra_hosts: ["db:host-gateway"], command: ["mariadb"] }), []);
  assert.deepEqual(constraints({ ...app, deploy: { placement: { constraints: ["node.role==worker"] } } }), [
    "node.role==worker",
  ]);
  const elsewhere = { swarm: { volumeNodes: new Map([["shop_data", [THERE]]]) } };
  assert.deepEqual(constraints({ ...app, volumes: [volume("data")] }, elsewhere), []);
  assert.match(translate({ app: { ...app, volumes: [volume("data")] } }, elsewhere).notes, /may run on any node/);

  const labels = { "skein.compose.node": HERE };
  assert.deepEqual(constraints(app, running(labels)), []);
  assert.deepEqual(constraints(app, running(labels, { TaskTemplate: { Placement: { Constraints: tied } } })), tied);
  const replaced = { ...translate({ app }, running(labels)).stack, replacedAnyway: new Set(["shop_app"]) };
  assert.deepEqual(translateProject(replaced, new DeployFindings()).services[0]?.constraints, tied);
});

test("an empty password label means none, but opens no site", () => {
  const domain = { "skein.https.80.domains": "a.example.com" };
  const app = { networks: { default: null }, deploy: { labels: { ...domain, "skein.https.password": "" } } };
  const { services, problems } = translate({ app });
  assert.deepEqual([services.app.deploy.labels["skein.https.password"], problems], [undefined, ""]);
  assert.equal(translate({ app: { deploy: { labels: { "skein.https.password": "" } } } }).problems, "");
  const closed = running({ ...domain, "skein.https.password": "users" });
  assert.match(translate({ app }, closed).problems, /is empty, which would open a\.example\.com .* delete the label/);
  assert.match(translate({ renamed: app }, closed).problems, /is empty/);
  assert.equal(translate({ app: { ...app, deploy: { labels: domain } } }, closed).problems, "");
  const labels = { "skein.https.80.domains": "a.example.com/api", "skein.https.password": "users" };
  assert.equal(translate({ app, api: { ...app, deploy: { labels } } }, closed).problems, "");
});

test("the plan names a new image behind an unchanged tag, and nodes by their names", () => {
  const lines = (before: object, after: object, service: object) => {
    const services = [{ name: "db", before, after, warnings: [], ...service }];
    const comparison = { services, networks: [], contents: [], others: [], warnings: [] };
    const lists = { networks: [], removed: [], started: [], failed: [], completing: [] };
    return planLines({ comparison, swarm: { ...unknownSwarm, nodes }, ...lists } as never).join("\n");
  };
  const spec = { TaskTemplate: { ContainerSpec: { Mounts: [{ Type: "volume", Source: "data" }] } } };
  const plan = { counts: { "is replaced": 1 }, steps: [] };
  assert.match(
    lines(spec, spec, { changed: false, plan, newImage: "box:1 (5d1c0e7a9b42 of there)" }),
    /restart .*\n +new image: box:1 \(5d1c0e7a9b42 of there\)\n +warning: that image will open this service's data/,
  );
  const tied = { TaskTemplate: { Placement: { Constraints: [`node.id==${THERE}`] } } };
  assert.match(lines({}, tied, { changed: true }), /Constraints: none -> \["node\.id==there"\]/);
});

test("an image named nginx-proxy reads containers only if it can reach the engine", () => {
  const image = "example/nginx-proxy";
  assert.doesNotMatch(translate({ app: { image } }).notes, /Swarm provider/);
  assert.match(translate({ app: { image, volumes: [bind("/var/run/docker.sock")] } }).notes, /Swarm provider/);
});
