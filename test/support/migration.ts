/**
 * The procedure of docs/migrate.md on three Docker managers and two workers, there and back, under load. Clients record each
 * request and each acknowledged row in a volume of their host, which has to survive the conversions too.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { imageCache } from "../../src/lab/demo.ts";
import { TIMEOUT_SCALE } from "../../src/lab/host.ts";
import { archiveOf } from "../../src/lab/image/library.ts";
import { POSTGRES_IMAGE, postgresArchive } from "./postgres.ts";
import { eventually } from "./wait.ts";

export interface MigrationSite {
  /** Five hosts that run Docker and are in no swarm. The first three become managers. */
  readonly hosts: readonly { readonly name: string; readonly address: string }[];
  /** Whether the kernel has IPVS and ESP, without which Docker has no virtual IPs, routing mesh or encryption. */
  readonly isFullKernel: boolean;
  /** Runs a shell command with `docker` for this host, and returns its trimmed output. Throws if it fails. */
  sh(host: string, command: string): Promise<string>;
  /** `docker load` of a file on this machine. */
  load(host: string, archive: string): Promise<unknown>;
  /** Runs `skein takeover VERB` with its confirmation. Throws if it fails. */
  takeover(host: string, verb: "prepare" | "run" | "back", flags: string[]): Promise<unknown>;
}

export const migrationHosts = ["manager-1", "manager-2", "manager-3", "worker-1", "worker-2"] as const;

const SETTLE_MS = 180_000;

/** Counts from each target's first response on, since a new task has to learn the network's names. Forks nothing. */
const CLIENT = `exec 9<> <(:)
get() { { printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && read -r -t $TIMEOUT line <&3; } 3<>"/dev/tcp/$1" && [[ $line == *200* ]]; }
for target in $TARGETS; do until get $target; do read -t 1 -u 9; done; done
while :; do
  for target in $TARGETS; do
    SECONDS=0 line=
    if get $target 2>/tmp/error; then result=ok; else result="FAILED with status $? after $SECONDS s: $line$(cat /tmp/error)"; fi
    printf '%(%T)T %s %s\\n' -1 "$target" "$result" >>/tally/requests
  done
  read -t $PAUSE -u 9
done`;

function stackFile({ hosts, isFullKernel }: MigrationSite): string {
  const isSlow = TIMEOUT_SCALE > 1;
  const server = (replicas: number) => ({
    image: "skein/hello",
    command: ["sh", "-c", "cat /run/secrets/token /banner >/tmp/index.html && exec httpd -f -h /tmp"],
    secrets: ["token"],
    configs: ["banner"],
    healthcheck: {
      test: ["CMD", "nc", "127.0.0.1", "80", "-e", "true"],
      interval: isSlow ? "30s" : "3s",
      timeout: "60s",
    },
    deploy: { replicas, placement: { max_replicas_per_node: 1 } },
  });
  const idle = (deploy: object) => ({
    image: "skein/box",
    command: ["sleep", "1d"],
    stop_signal: "SIGKILL",
    networks: ["back"],
    deploy,
  });
  const on = (label: string) => ({ placement: { constraints: [`node.labels.${label}==true`] } });
  const targets = isFullKernel ? "web/80 api/80 {{.Node.Hostname}}/8080" : "tasks.web/80 tasks.api/80";
  const services = {
    web: { ...server(3), networks: ["front"], ports: ["8080:80"] },
    api: { ...server(2), networks: ["back"] },
    db: {
      image: POSTGRES_IMAGE,
      user: "nobody",
      stop_signal: "SIGINT",
      stop_grace_period: "2m",
      networks: ["back"],
      volumes: ["data:/data"],
      deploy: on("db"),
    },
    writer: {
      image: POSTGRES_IMAGE,
      command: ["sh", "-c", `exec commit ${isFullKernel ? "db" : "tasks.db"} >>/tally/rows`],
      stop_signal: "SIGKILL",
      networks: ["back"],
      volumes: ["tally:/tally"],
      deploy: on("psql"),
    },
    client: {
      image: "skein/box",
      command: ["bash", "-c", CLIENT.replaceAll("$", "$$$$")],
      environment: { TARGETS: targets, PAUSE: isSlow ? "2" : "0.2", TIMEOUT: String(10 * TIMEOUT_SCALE) },
      extra_hosts: hosts.map(({ address, name }) => `${name}:${address}`),
      stop_signal: "SIGKILL",
      networks: ["front", "back"],
      volumes: ["tally:/tally"],
      deploy: { mode: "global" },
    },
    agent: idle({ mode: "global", ...on("psql") }),
    cache: { ...idle({}), volumes: [{ type: "tmpfs", target: "/cache", tmpfs: { size: 1 << 20 } }] },
    queue: idle({ endpoint_mode: "dnsrr" }),
    mailer: idle({ resources: { reservations: { memory: "8M" } } }),
    panel: idle({ placement: { constraints: ["node.role==manager"] } }),
  };
  return JSON.stringify({
    version: "3.8",
    services,
    networks: { front: {}, back: isFullKernel ? { driver_opts: { encrypted: "" } } : {} },
    volumes: { data: {}, tally: {} },
    secrets: { token: { external: true } },
    configs: { banner: { external: true } },
  });
}

export interface MigrationResult {
  readonly requests: number;
  readonly rows: number;
}

export async function runMigration(
  site: MigrationSite,
  log: (step: string) => void = () => {},
): Promise<MigrationResult> {
  const names = site.hosts.map(({ name }) => name);
  const [first = "", second = "", third = "", dbHost = "", lastHost = ""] = names;
  const docker = (command: string) => site.sh(first, `docker ${command}`);
  const attempt = (host: string, command: string) => site.sh(host, `docker ${command}`).catch(() => undefined);
  const deploy = `printf %s '${stackFile(site).replaceAll("'", "'\\''")}' | docker stack deploy --resolve-image never -c - shop`;

  const manual = readFileSync(new URL("../../docs/migrate.md", import.meta.url), "utf8");
  /** Everything that changes the swarm or a host during the migration goes through here. */
  const documented = (command: string) => assert.ok(manual.includes(command), `docs/migrate.md lacks "${command}"`);
  const node = (command: string, ...hosts: string[]) => {
    documented(`docker node ${command}`);
    return docker(`node ${command} ${hosts.join(" ")}`);
  };
  const takeover = (host: string, verb: "prepare" | "run" | "back") => {
    documented(`skein takeover ${verb}`);
    // The writer may run on two nodes, so the manager asks before its default pin ends.
    return site.takeover(host, verb, verb === "back" && host === first ? ["--accept"] : []);
  };

  const isConverged = async () => {
    const lines = (await attempt(first, "service ls --format '{{.Name}} {{.Replicas}}'"))?.split("\n") ?? [];
    const isFull = (line: string) =>
      /^\S+ ([1-9])\/\1/.test(line) && (!line.startsWith("shop_client") || line.endsWith("5/5"));
    return lines.length === 10 && lines.every(isFull);
  };
  const listTasks = () =>
    docker("stack ps --no-trunc --format '{{.Name}} {{.Node}} {{.DesiredState}} {{.CurrentState}} {{.Error}}' shop");
  /** When and where each server ran, to compare with the time of a failed request. */
  const serverHistory = async () => {
    const format = "{{.ID}} on {{.NodeID}}: created {{.CreatedAt}}, {{.Status.State}} {{.Status.Timestamp}}";
    const times = await docker(`inspect --type task -f '${format}' $(docker service ps -q shop_web shop_api)`);
    return `${await docker("node ls")}\n${await docker("service ps shop_web shop_api")}\n${times}`;
  };
  const settled = () =>
    eventually("all services have their replicas", isConverged, SETTLE_MS).catch(async (error) =>
      assert.fail(`${error.message}\n${await listTasks()}`),
    );
  const hasManagers = async (count: number) => {
    const states = (await attempt(first, "node ls --format '{{.Status}} {{.ManagerStatus}}'"))?.split("\n") ?? [];
    if (states.filter((state) => /^Ready (Leader|Reachable)/.test(state)).length !== count) return false;
    if (states.filter((state) => state.trim() === "Ready").length !== names.length - count) return false;
    const roles = [second, third].map((host) =>
      attempt(host, "info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'"),
    );
    return (await Promise.all(roles)).every((role) => role === `active ${count > 1}`);
  };
  const setManagers = async (verb: "promote" | "demote") => {
    log(`${verb} ${second} and ${third}`);
    await node(verb, second, third);
    await eventually(`the others are ${verb}d`, () => hasManagers(verb === "promote" ? 3 : 1), SETTLE_MS);
    await settled();
  };
  const containersElsewhere = (host: string) =>
    Promise.all(names.filter((name) => name !== host).map((name) => site.sh(name, "docker ps -q")));
  const convert = async (host: string, verb: "run" | "back") => {
    log(`drain ${host}`);
    await node("update --availability drain", host);
    await eventually(`${host} is drained`, async () => (await attempt(host, "ps -q")) === "", SETTLE_MS);
    const before = (await containersElsewhere(host)).join("\n").split("\n");
    log(`${verb} on ${host}`);
    // A demoted manager may not have a worker's certificate yet. Follow that refusal's remedy, and fail on any other.
    let failure: unknown;
    const hasItsRole = async () => {
      failure = await takeover(host, verb).then(
        () => undefined,
        (error) => error,
      );
      return !String(failure).includes("Docker is still changing its role");
    };
    await eventually(`${host} has its role`, hasItsRole, SETTLE_MS);
    assert.ifError(failure);
    const isReady = async () => (await attempt(first, `node inspect --format '{{.Status.State}}' ${host}`)) === "ready";
    await eventually(`${host} is ready`, isReady, SETTLE_MS);
    await node("update --availability active", host);
    await settled();
    const after = (await containersElsewhere(host)).join("\n");
    const stopped = before.filter((id) => !after.includes(id));
    if (stopped.length === 0) return;
    assert.fail(`${verb} on ${host} stopped containers elsewhere: ${stopped.join(", ")}\n${await listTasks()}`);
  };
  const tally = async (file: string) => {
    const read = `docker exec $(docker ps -q -f name=shop_client) sh -c 'cat /tally/${file} 2>/dev/null; true'`;
    const texts = await Promise.all(names.map((host) => site.sh(host, read)));
    return texts.map((text) => text.split("\n").filter(Boolean));
  };
  /** Waits until the load flows everywhere, and checks all that it has recorded so far. */
  const verify = async (engine: RegExp): Promise<MigrationResult> => {
    const [earlierRequests, earlierRows] = [await tally("requests"), (await tally("rows")).flat()];
    const flows = async () =>
      (await tally("requests")).every((lines, at) => lines.length > (earlierRequests[at]?.length ?? 0)) &&
      (await tally("rows")).flat().length > earlierRows.length;
    await eventually("requests and rows flow", flows, SETTLE_MS);
    const requests = (await tally("requests")).flatMap((lines, at) => lines.map((line) => `${names[at]} ${line}`));
    const acknowledged = (await tally("rows")).flat().filter((line) => /^[\da-f-]{36}$/.test(line));
    const db = "docker exec $(docker ps -q -f name=shop_db)";
    const stored = new Set(
      (await site.sh(dbHost, `${db} psql -h /tmp -U postgres -Atc 'select id from acks'`)).split("\n"),
    );
    assert.deepEqual(
      acknowledged.filter((id) => !stored.has(id)),
      [],
      "rows were lost",
    );
    assert.doesNotMatch(await site.sh(dbHost, `${db} cat /data/starts`), /OVERLAP/);
    const failed = requests.filter((line) => !line.endsWith(" ok"));
    if (failed.length > 0)
      assert.fail([`of ${requests.length} requests, these failed:`, ...failed, await serverHistory()].join("\n"));
    for (const host of names)
      assert.match(await site.sh(host, "docker version --format '{{json .Server}}'"), engine, host);
    log(`${requests.length} requests and ${acknowledged.length} rows, none lost`);
    return { requests: requests.length, rows: acknowledged.length };
  };

  log("form the swarm");
  for (const host of names) await site.load(host, await archiveOf(imageCache, "basic"));
  for (const host of [dbHost, lastHost]) await site.load(host, await postgresArchive());
  const address = site.hosts[0]?.address;
  await docker(`swarm init --advertise-addr ${address} --dispatcher-heartbeat ${TIMEOUT_SCALE > 1 ? 30 : 5}s`);
  for (const [at, host] of names.slice(1).entries()) {
    const token = await docker(`swarm join-token -q ${at < 2 ? "manager" : "worker"}`);
    await site.sh(host, `docker swarm join --token ${token} ${address}:2377`);
    const hasIngress = async () => (await attempt(host, "network inspect ingress"))?.includes("ingress-sbox");
    await eventually(`${host} has its ingress network`, hasIngress, SETTLE_MS);
  }
  await docker(`node update --label-add db=true --label-add psql=true ${dbHost}`);
  await docker(`node update --label-add psql=true ${lastHost}`);
  await site.sh(first, "echo secret | docker secret create token - && echo config | docker config create banner -");
  await site.sh(first, deploy);
  await settled();
  const [isDocker, isSkein] = [/^(?!.*skein)/i, /skein/i];
  await verify(isDocker);

  log("prepare");
  for (const host of names) await takeover(host, "prepare");
  for (const host of [dbHost, lastHost]) await convert(host, "run");
  // Docker can refuse a demotion while it is still removing another manager. Repeating one changes nothing.
  await node("demote", second);
  const isWorker = async () => (await attempt(first, `node inspect -f '{{.ManagerStatus}}' ${second}`)) === "<nil>";
  await eventually(`${second} is demoted`, isWorker, SETTLE_MS);
  await setManagers("demote");
  for (const host of [second, third, first]) await convert(host, "run");
  await setManagers("promote");
  const there = await verify(isSkein);

  await setManagers("demote");
  for (const host of names) await convert(host, "back");
  await setManagers("promote");
  const back = await verify(isDocker);
  assert.ok(back.requests > there.requests && back.rows > there.rows, "the records did not survive the way back");
  return back;
}
