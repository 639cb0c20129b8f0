/**
 * Import and export of Compose files: unmentioned settings are preserved, and unsupported keys are rejected by name.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { readCompose, specFor, writeCompose } from "../../../src/console/compose.ts";
import { valueAt, withValue } from "../../../src/console/edit.ts";

const stack = {
  name: "shop",
  networks: new Map([
    ["shop_default", "n1"],
    ["shop_back", "n2"],
    ["mesh", "n3"],
  ]),
};
const file = `
services:
  web:
    image: shop/web:2
    command: serve --name "a b"
    environment: { B: 2, A: "$$x" }
    ports: ["8080:80", { target: 53, published: 53, protocol: udp, mode: host }]
    networks: [back, mesh]
    volumes: ["data:/data", "/etc/shop:/etc/shop:ro"]
    deploy:
      replicas: 3
      labels: { team: pay }
      resources: { limits: { cpus: "0.5", memory: 512M } }
      update_config: { order: start-first, delay: 10s }
      placement: { constraints: ["node.role==worker"] }
networks:
  back:
  mesh: { external: true }
`;

const specOf = (text: string, before?: unknown) =>
  specFor("web", before, { ...stack, file: readCompose(text) }) as Record<string, never>;

test("a file converts to a spec, reapplies without change and survives export", () => {
  const spec = specOf(file);
  const { ContainerSpec, Networks, Resources } = (spec as unknown as { TaskTemplate: Record<string, never> })
    .TaskTemplate;
  assert.deepEqual(ContainerSpec, {
    Labels: { "com.docker.stack.namespace": "shop" },
    Image: "shop/web:2",
    Args: ["serve", "--name", "a b"],
    Env: ["A=$x", "B=2"],
    Mounts: [
      {
        Type: "volume",
        Source: "shop_data",
        Target: "/data",
        VolumeOptions: { Labels: { "com.docker.stack.namespace": "shop" } },
      },
      { Type: "bind", Source: "/etc/shop", Target: "/etc/shop", ReadOnly: true },
    ],
  });
  assert.deepEqual(Networks, [
    { Target: "n3", Aliases: ["web"] },
    { Target: "n2", Aliases: ["web"] },
  ]);
  assert.deepEqual(Resources, { Limits: { NanoCPUs: 5e8, MemoryBytes: 512 << 20 } });
  assert.deepEqual(specOf(file, spec), spec);
  assert.deepEqual(specOf(writeCompose([spec], stack), spec), spec);
});

test("settings that are not in the file are preserved, and a pinned digest is not a change", () => {
  const spec = specOf(file) as unknown as { TaskTemplate: { ContainerSpec: object }; UpdateConfig: object };
  const rich = {
    ...spec,
    UpdateConfig: { ...spec.UpdateConfig, Monitor: 5e9 },
    TaskTemplate: {
      ...spec.TaskTemplate,
      ForceUpdate: 7,
      ContainerSpec: {
        ...spec.TaskTemplate.ContainerSpec,
        Image: "shop/web:2@sha256:aa",
        Isolation: "default",
        Secrets: [{}],
      },
    },
  };
  assert.deepEqual(specOf(file, rich), rich);
  const other = specOf(file.replace("web:2", "web:3"), rich) as unknown as typeof rich;
  assert.equal(other.TaskTemplate.ContainerSpec.Image, "shop/web:3");
  assert.equal(other.TaskTemplate.ForceUpdate, 7);
  assert.match(writeCompose([rich], stack), /^# Not in this file:\n# {3}web: Secrets/);
});

test("invalid and unsupported input is rejected by name", () => {
  for (const [text, reason] of [
    ["a: [", /invalid YAML/],
    ["services: 1", /must have a services section/],
    ["services: { web: {} }", /services.web needs an image/],
    ["services: { web: { image: a, healthcheck: {} } }", /services.web.healthcheck is not supported/],
    ["services: { web: { image: a, deploy: { endpoint_mode: vip } } }", /services.web.deploy.endpoint_mode/],
    ["services: { web: { image: $IMAGE } }", /variables/],
    ["services: { web: { image: a } }\nsecrets: {}", /secrets is not supported/],
  ] as const) {
    assert.throws(() => readCompose(text), reason);
  }
  assert.throws(() => specOf("services: { web: { image: a, ports: ['x'] } }"), /services.web.ports: invalid port x/);
  assert.throws(() => specOf("services: { web: { image: a, environment: [HOME] } }"), /HOME has no value/);
});

const web = (keys: string, rest = "") => `services: { web: { image: a, ${keys} } }\n${rest}`;
const container = ["TaskTemplate", "ContainerSpec"];
const containerOf = (spec: unknown) =>
  valueAt(spec, container) as { Image: string; Args: string[]; Mounts: { Source: string }[] };
const withMounts = (...mounts: object[]) => withValue(specOf(web("")), [...container, "Mounts"], mounts);

test("keys that are not honoured are refused by name at every depth", () => {
  for (const [text, path] of [
    [web("", "volumes: { nfs: { driver_opts: { type: nfs } } }"), "volumes.nfs.driver_opts"],
    [web("", "volumes: { d: { driver: rexray } }"), "volumes.d.driver"],
    [web("", "volumes: { d: { labels: { a: b } } }"), "volumes.d.labels"],
    [web("", "volumes: { d: { external: { name: other } } }"), "volumes.d.external"],
    [web("", "networks: { n: { driver_opts: { encrypted: 'true' } } }"), "networks.n.driver_opts"],
    [web("", "networks: { n: { internal: true } }"), "networks.n.internal"],
    [web("", "networks: { n: { attachable: true } }"), "networks.n.attachable"],
    [web("", "networks: { n: { ipam: {} } }"), "networks.n.ipam"],
    [web("", "networks: { n: { external: true, name: mesh } }"), "networks.n.name"],
    [web("", "networks: [n]"), "networks must be a mapping"],
    [web("networks: { back: { aliases: [db] } }"), "services.web.networks.back.aliases"],
    [web("networks: [nowhere]"), "network nowhere does not exist"],
    [web("ports: [{ target: 80, host_ip: 127.0.0.1 }]"), "services.web.ports[0].host_ip"],
    [web("ports: [{ target: 80, published: 80-90 }]"), "services.web.ports[0].published"],
    [web("ports: '80:80'"), "services.web.ports must be a list"],
    [web("volumes: [{ type: volume, source: d, target: /d }]"), "services.web.volumes[0].type"],
    [web("deploy: 3"), "services.web.deploy must be a mapping"],
    [web("deploy.replicas: 3"), "services.web.deploy.replicas"],
    [web("deploy: { replicas: many }"), "services.web.deploy.replicas: expected a number"],
    [web("environment: { VERSION: 1.10 }"), "VERSION: 1.10 would be read as 1.1"],
    [web("environment: { ID: 12345678901234567890 }"), "ID: 12345678901234567890 would be read as"],
    [web(`command: 'echo "a'`), "services.web.command: a quote"],
  ] as const) {
    assert.throws(
      () => specOf(text),
      ({ message }: Error) => message.includes(path),
      text,
    );
  }
});

test("external and named volumes are used under their own names, and survive export and apply", () => {
  const spec = specOf(
    web(
      "volumes: ['pgdata:/data', 'named:/n', 'own:/own', 'clash:/clash']",
      "volumes: { pgdata: { external: true }, named: { name: company-data }, own: {}, clash: { name: shop_pgdata } }",
    ),
  );
  assert.deepEqual(
    containerOf(spec).Mounts.map(({ Source }) => Source),
    ["pgdata", "company-data", "shop_own", "shop_pgdata"],
  );
  const exported = writeCompose([spec], stack);
  assert.deepEqual(specOf(exported, spec), spec);
  assert.deepEqual(
    containerOf(specOf(exported)).Mounts.map(({ Source }) => Source),
    ["pgdata", "company-data", "shop_own", "shop_pgdata"],
  );
  assert.throws(() => specOf(web("volumes: ['pgdata:/data']"), spec), /would be replaced by the volume shop_pgdata/);
});

test("a mount that the file cannot express is preserved, and a file that would change it is refused", () => {
  for (const mount of [
    { Type: "volume", Source: "shop_d", VolumeOptions: { DriverConfig: { Options: { type: "nfs" } } } },
    { Type: "volume", Source: "shop_d", VolumeOptions: { NoCopy: true } },
    { Type: "volume", Source: "shop_d", VolumeOptions: { Subpath: "a" } },
    { Type: "volume" },
    { Type: "tmpfs" },
    { Type: "bind", Source: "/srv", BindOptions: { Propagation: "rslave" } },
  ].map((one) => ({ ...one, Target: "/d" }))) {
    const spec = withMounts(mount);
    const exported = writeCompose([spec], stack);
    assert.match(exported, /# {3}web: the mount at "\/d"/);
    assert.deepEqual(specOf(exported, spec), spec);
    assert.deepEqual(containerOf(specOf(web("volumes: ['/etc:/e']"), spec)).Mounts, [
      mount,
      { Type: "bind", Source: "/etc", Target: "/e" },
    ]);
    assert.throws(() => specOf(web("volumes: ['other:/d']"), spec), /cannot express the mount at \/d/);
  }
});

test("an external network is not confused with the stack's own of the same name", () => {
  const both = { name: "shop", networks: new Map([...stack.networks, ["shop_mesh", "n4"]]) };
  const file = readCompose(web("networks: [mesh]", "networks: { mesh: { external: true } }"));
  assert.deepEqual(valueAt(specFor("web", undefined, { ...both, file }), ["TaskTemplate", "Networks"]), [
    { Target: "n3", Aliases: ["web"] },
  ]);
});

test("values are read as docker stack deploy reads them", () => {
  const command = String.raw`sh -c "echo \"hi there\"" --name="a b" c\ d`;
  assert.deepEqual(containerOf(specOf(web(`command: '${command}'`))).Args, [
    "sh",
    "-c",
    'echo "hi there"',
    "--name=a b",
    "c d",
  ]);
  assert.deepEqual(specOf(web("deploy: { update_config: { delay: 10s } }")).UpdateConfig, {
    Parallelism: 1,
    Delay: 1e10,
  });
  assert.equal(containerOf(specOf(web("", "# set $HOME first"))).Image, "a");
});
