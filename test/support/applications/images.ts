/**
 * Substitutes for the images that the example stacks name, built from Debian packages that are unpacked in
 * `.cache/applications` and never installed. The first use needs a network.
 */
import { execFileSync } from "node:child_process";
import { existsSync, globSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ImageRecipe } from "../../../src/lab/image/archive.ts";
import { LayerWriter } from "../../../src/lab/image/layer.ts";
import { baseLayer } from "../../../src/lab/image/library.ts";
import { librariesIn, unpackPackages } from "../../../src/lab/image/packages.ts";
import { traefikProgram } from "../traefik.ts";

const cache = new URL("../../../.cache/applications", import.meta.url).pathname;
const servers = ["patroni", "python3-etcd", "postgresql", "etcd-server", "haproxy", "redis-server", "nginx-light"];
const root = await unpackPackages(cache, [...servers, "busybox", "curl", "python3-redis"]);

// Installing the packages would do this. Without it, every start of Patroni compiles its modules.
if (!existsSync(join(root, "compiled"))) {
  const compile = ["-m", "compileall", "-qf", "--invalidation-mode", "unchecked-hash", "/usr/lib"];
  execFileSync("chroot", [root, "/usr/bin/python3", ...compile]);
  writeFileSync(join(root, "compiled"), "");
}

/** Starts a layer with the files that match, and the libraries that the `programs` need. */
async function layerOf(programs: string[], data: string[] = []): Promise<LayerWriter> {
  const layer = new LayerWriter();
  for (const program of globSync(programs, { cwd: root })) {
    for (const path of [program, ...(await librariesIn(root, program))]) layer.copy(root, path);
  }
  for (const path of globSync(data, { cwd: root })) {
    if (statSync(join(root, path), { throwIfNoEntry: false })?.isFile()) layer.copy(root, path);
  }
  return layer;
}

const base = await baseLayer(root);
const interpreter = ["usr/bin/python3", "usr/lib/python3*/**/*.so"];
// Threads load libgcc when they exit.
const python = await (await layerOf(interpreter, ["usr/lib/python3*/**", "lib/*/libgcc_s.so.1"])).finish();

const NGINX_CONF = `daemon off; user root; error_log stderr; events {}
http { access_log off; server { listen 80; return 200 "$hostname"; } }
`;

export type Image = Omit<ImageRecipe, "tags">;

const recipes = {
  client: async () => ({ layers: [base, python], config: { Cmd: ["python3"] } }),
  async patroni() {
    const postgres =
      "usr/lib/postgresql/*/{bin/{postgres,initdb,pg_*},lib/{plpgsql,dict_snowball,libpqwalreceiver}.so}";
    const programs = [postgres, "usr/bin/{etcd,curl}", "usr/sbin/haproxy"];
    const layer = await layerOf(programs, ["usr/bin/patroni", "usr/share/postgresql/**"]);
    layer.file("etc/passwd", "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n");
    layer.dir("usr/share/zoneinfo").dir("var/lib/postgresql", 0o777);
    return { layers: [base, python, await layer.finish()], config: { Cmd: ["sh"] } };
  },
  async "redis:7"() {
    const layer = await layerOf(["usr/bin/redis-{server,cli}"]);
    return { layers: [base, await layer.finish()], config: { Cmd: ["redis-server"] } };
  },
  async nginx() {
    const layer = await layerOf(["usr/sbin/nginx", "usr/bin/curl"]);
    layer.dir("var/lib/nginx").file("etc/nginx/nginx.conf", NGINX_CONF);
    return { layers: [base, await layer.finish()], config: { Cmd: ["nginx"], StopSignal: "SIGQUIT" } };
  },
  async "traefik:v3"() {
    const layer = await layerOf([], ["lib/*/lib{dl,pthread,resolv}.so.*"]);
    layer.copy("/", traefikProgram(), 0o755, "usr/bin/traefik");
    return { layers: [base, await layer.finish()], config: { Entrypoint: ["traefik"], Cmd: [] } };
  },
} satisfies Record<string, () => Promise<Image>>;

export type ImageName = keyof typeof recipes;

const built: Partial<Record<ImageName, Promise<Image>>> = {};

export function imageOf(name: ImageName): Promise<Image> {
  built[name] ??= recipes[name]();
  return built[name];
}
