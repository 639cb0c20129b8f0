/** The programs and images of the HTTPS tests, from Debian unstable. The first use needs a network. */
import { existsSync, readFileSync, statSync } from "node:fs";
import { machine } from "node:os";
import { basename, join } from "node:path";
import { writeArchive } from "../../../src/lab/image/archive.ts";
import { LayerWriter } from "../../../src/lab/image/layer.ts";
import { baseLayer, basicPrograms } from "../../../src/lab/image/library.ts";
import { librariesIn } from "../../../src/lab/image/packages.ts";
import { DEFAULT_PROXY_IMAGE } from "../../../src/swarm/https/proxy-spec.ts";
import { debianLatest } from "../debian-latest.ts";

const libraries = ["libc6", "libcrypt1", "libssl3t64", "liblua5.4-0", "libpcre2-8-0", "libjemalloc2", "libstdc++6"];
const indirect = ["libopentracing-c-wrapper0t64", "libopentracing1", "libgcc-s1", "libatomic1", "libzstd1", "zlib1g"];
const root = debianLatest("https", ["pebble", "haproxy", ...libraries, ...indirect]);

export const pebbleProgram = join(root, "usr/bin/pebble");
export const SITE_IMAGE = "site:latest";

/** Has the effect of the official image's entrypoint. */
const ENTRYPOINT = `#!/bin/sh
case $1 in -*) set -- haproxy "$@" ;; esac
if [ "$1" = haproxy ]; then shift; exec haproxy -W -db "$@"; fi
exec "$@"
`;

const triple = `${machine()}-linux-gnu`;
/** Runs HAProxy outside a container, with its own libraries. */
export const haproxyCommand = [
  join(root, "usr/lib", triple, machine() === "x86_64" ? "ld-linux-x86-64.so.2" : "ld-linux-aarch64.so.1"),
  ...["--library-path", join(root, "usr/lib", triple), join(root, "usr/sbin/haproxy")],
];
const siteSource = join(import.meta.dirname, "site.ts");

const recipes = {
  /**
   * A substitute for the official HAProxy image, under its name. It has the user, entrypoint, command, stop signal and
   * paths of the official Dockerfile, and BusyBox as Alpine has.
   */
  async proxy() {
    const layer = new LayerWriter()
      .copy(root, "usr/sbin/haproxy", 0o755, "usr/local/sbin/haproxy")
      .file("usr/local/bin/docker-entrypoint.sh", ENTRYPOINT, 0o755)
      .file("etc/passwd", "root:x:0:0::/root:/bin/sh\nhaproxy:x:99:99::/var/lib/haproxy:/sbin/nologin\n")
      .file("etc/group", "root:x:0:\nhaproxy:x:99:\n")
      .dir("usr/local/etc/haproxy")
      .dir("var/lib/haproxy");
    for (const library of await librariesIn(root, "usr/sbin/haproxy")) layer.copy(root, library);
    const config = {
      User: "haproxy",
      WorkingDir: "/var/lib/haproxy",
      StopSignal: "SIGUSR1",
      Entrypoint: ["docker-entrypoint.sh"],
      Cmd: ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"],
    };
    return { tag: DEFAULT_PROXY_IMAGE, layer, config };
  },
  /** The server of `site.ts`. It exits abruptly. */
  async site() {
    const layer = new LayerWriter()
      .copy("/", process.execPath, 0o755, "bin/node")
      .file("site.ts", readFileSync(siteSource));
    for (const name of [
      "libdl.so.2",
      "libpthread.so.0",
      "libm.so.6",
      "libstdc++.so.6",
      "libatomic.so.1",
      "libgcc_s.so.1",
    ])
      layer.copy(root, `usr/lib/${triple}/${name}`);
    return { tag: SITE_IMAGE, layer, config: { Cmd: ["node", "/site.ts"], StopSignal: "SIGKILL" } };
  },
};

/** Returns the path of an image's archive. */
export async function httpsArchive(name: keyof typeof recipes): Promise<string> {
  const archive = join(root, `${name}.tar`);
  const changedAt = Math.max(...[import.meta.filename, siteSource].map((path) => statSync(path).mtimeMs));
  if (existsSync(archive) && statSync(archive).mtimeMs > changedAt) return archive;
  const { tag, layer, config } = await recipes[name]();
  // The packages expect /lib and /lib64 to be links into /usr.
  const loader = machine() === "x86_64" ? "lib64/ld-linux-x86-64.so.2" : "lib/ld-linux-aarch64.so.1";
  layer.copy(root, `usr/lib/${triple}/${basename(loader)}`, 0o755, loader);
  // The base lists BusyBox's applets by running it, so it is this machine's. Unstable's libraries replace its own.
  const basic = await basicPrograms(join(root, "../images"));
  for (const name of ["libc.so.6", "libm.so.6", "libresolv.so.2"])
    layer.copy(root, `usr/lib/${triple}/${name}`, 0o755, `lib/${triple}/${name}`);
  const layers = [await baseLayer(basic.root, basic.busybox), await layer.finish()];
  await writeArchive(archive, [{ tags: [tag], layers, config }]);
  return archive;
}
