/** An image with Debian's RabbitMQ and AMQP clients, from packages that are unpacked in `.cache/rabbitmq`. */
import { existsSync, globSync, mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { LayerWriter } from "../../src/lab/image/layer.ts";
import { baseLayer } from "../../src/lab/image/library.ts";
import { librariesIn, unpackPackages } from "../../src/lab/image/packages.ts";

const cache = new URL("../../.cache/rabbitmq", import.meta.url).pathname;

export const RABBITMQ_IMAGE = "skein/rabbitmq";

/** The path of the archive for `docker load`. The first call needs a network. */
export async function rabbitmqArchive(): Promise<string> {
  const archive = join(cache, "rabbitmq.tar");
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  mkdirSync(cache, { recursive: true });
  const root = await unpackPackages(cache, ["rabbitmq-server", "amqp-tools", "busybox"]);
  const find = (...patterns: string[]) => globSync(patterns, { cwd: root });
  const layer = new LayerWriter().dir("var/lib/rabbitmq", 0o777).dir("etc/rabbitmq");
  const programs = find(
    "usr/bin/amqp-*",
    "usr/lib/erlang/erts-*/bin/{beam.smp,erlexec,epmd,erl_child_setup,inet_gethost}",
    "usr/lib/erlang/lib/crypto-*/priv/lib/crypto.so",
  );
  for (const program of programs) {
    for (const path of [program, ...(await librariesIn(root, program))]) layer.copy(root, path);
  }
  for (const path of find("usr/lib/{erlang,rabbitmq/lib}/**")) {
    if (statSync(join(root, path), { throwIfNoEntry: false })?.isFile()) layer.copy(root, path);
  }
  const [scripts] = find("usr/lib/rabbitmq/lib/*/sbin");
  const Env = [
    `PATH=/${scripts}:/usr/lib/erlang/bin:/usr/bin:/bin`,
    "HOME=/var/lib/rabbitmq",
    "LANG=C.UTF-8",
    "RABBITMQ_LOGS=-",
    // One scheduler that does not spin, so that a small machine stays usable.
    "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none +Q 1024",
  ];
  const layers = [await baseLayer(root), await layer.finish()];
  await writeArchive(archive, [
    { tags: [`${RABBITMQ_IMAGE}:latest`], layers, config: { Cmd: ["rabbitmq-server"], Env } },
  ]);
  return archive;
}
