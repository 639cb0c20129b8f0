/**
 * Substitutes for the images that the example stacks name, built from Debian packages that are unpacked in
 * `.cache/applications` and never installed. They follow the rule of ../stand-ins.ts. The first use needs a network.
 */
import { execFileSync } from "node:child_process";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ImageRecipe } from "../../../src/lab/image/archive.ts";
import { baseLayer } from "../../../src/lab/image/library.ts";
import { unpackPackages } from "../../../src/lab/image/packages.ts";
import { busyboxLayer, layerOf, slimLayer, slimPackages, withUser } from "../stand-ins.ts";
import { traefikProgram } from "../traefik.ts";

const cache = new URL("../../../.cache/applications", import.meta.url).pathname;
const servers = ["patroni", "python3-etcd", "postgresql", "etcd-server", "haproxy", "redis-server", "nginx-light"];
const root = await unpackPackages(cache, [...servers, ...slimPackages, "gosu", "busybox", "curl", "python3-redis"]);

// Installing the packages would do this. Without it, every start of Patroni compiles its modules.
if (!existsSync(join(root, "compiled"))) {
  const compile = ["-m", "compileall", "-qf", "--invalidation-mode", "unchecked-hash", "/usr/lib"];
  execFileSync("chroot", [root, "/usr/bin/python3", ...compile]);
  writeFileSync(join(root, "compiled"), "");
}

const slim = await slimLayer(root);
const interpreter = ["usr/bin/python3", "usr/lib/python3*/**/*.so"];
// Threads load libgcc when they exit.
const python = await (await layerOf(root, interpreter, ["usr/lib/python3*/**", "lib/*/libgcc_s.so.1"])).finish();

const NGINX_CONF = `user nginx; error_log stderr; events {}
http { access_log off; server { listen 80; return 200 "$hostname"; } }
`;

/** The server gives up root only if it is the command, and not under a shell. */
const REDIS_ENTRYPOINT = `#!/bin/sh -e
if [ "$1" = redis-server ] && [ $(id -u) = 0 ]; then chown -R redis .; exec gosu redis "$0" "$@"; fi
umask 0077
exec "$@"
`;

export type Image = Omit<ImageRecipe, "tags">;

const recipes = {
  client: async () => ({ layers: [await baseLayer(root), python], config: { Cmd: ["python3"] } }),
  async patroni() {
    const postgres =
      "usr/lib/postgresql/*/{bin/{postgres,initdb,pg_*},lib/{plpgsql,dict_snowball,libpqwalreceiver}.so}";
    const programs = [postgres, "usr/bin/{etcd,curl}", "usr/sbin/haproxy"];
    const layer = await layerOf(root, programs, ["usr/bin/patroni", "usr/share/postgresql/**"]);
    withUser(layer, "postgres", 999, "/var/lib/postgresql");
    layer.dir("usr/share/zoneinfo").dir("var/lib/postgresql", 0o755, 999);
    return { layers: [slim, python, await layer.finish()], config: { Cmd: ["bash"] } };
  },
  async "redis:7"() {
    const layer = await layerOf(root, ["usr/bin/redis-{server,cli}"], ["usr/sbin/gosu"]);
    withUser(layer, "redis", 999, "/home/redis").dir("data", 0o755, 999);
    layer.file("usr/local/bin/docker-entrypoint.sh", REDIS_ENTRYPOINT, 0o755);
    const config = {
      Entrypoint: ["docker-entrypoint.sh"],
      Cmd: ["redis-server"],
      WorkingDir: "/data",
      Volumes: { "/data": {} },
    };
    return { layers: [slim, await layer.finish()], config };
  },
  async nginx() {
    const layer = await layerOf(root, ["usr/sbin/nginx", "usr/bin/curl"]);
    withUser(layer, "nginx", 101, "/nonexistent")
      .dir("run")
      .dir("var/lib/nginx")
      .file("etc/nginx/nginx.conf", NGINX_CONF);
    return {
      layers: [slim, await layer.finish()],
      config: { Cmd: ["nginx", "-g", "daemon off;"], StopSignal: "SIGQUIT" },
    };
  },
  async "traefik:v3"() {
    const layer = await layerOf(root, [], ["lib/*/lib{dl,pthread,resolv}.so.*"]);
    layer.copy("/", traefikProgram(), 0o755, "usr/bin/traefik");
    return { layers: [await busyboxLayer(root), await layer.finish()], config: { Entrypoint: ["traefik"], Cmd: [] } };
  },
} satisfies Record<string, () => Promise<Image>>;

export type ImageName = keyof typeof recipes;

const built: Partial<Record<ImageName, Promise<Image>>> = {};

export function imageOf(name: ImageName): Promise<Image> {
  built[name] ??= recipes[name]();
  return built[name];
}
