/**
 * Runs the tests that need Debian's kernel in one virtual machine (machine.ts).
 *
 *     npm run test:vm                       all of suite/
 *     npm run test:vm -- parents            the files whose name contains that word
 *     npm run test:vm -- -- 'uname -r'      a command instead of the tests
 *     npm run test:vm -- -- sh              a shell that reads from this terminal
 *     npm run test:vm -- --user-mode …      any of these on User-mode Linux: faster, without AppArmor
 */
import { globSync } from "node:fs";
import { basename, join } from "node:path";
import { imageCache } from "../../src/lab/demo.ts";
import { archiveOf, collections } from "../../src/lab/image/library.ts";
import { hasTag } from "../runner/sources.ts";
import { applyFlags, FLAGS_VARIABLE } from "../support/flags.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { packageOf, version } from "../support/package.ts";
import { postgresArchive } from "../support/postgres.ts";
import { programsBin } from "../support/programs.ts";
import { unpackedUfw } from "../support/ufw.ts";
import { debianKernel } from "./kernel.ts";
import { runInMachine } from "./machine.ts";
import { userModeKernel } from "./user-mode.ts";
import { dumpImagesArchive } from "../support/dump-images.ts";

const root = join(import.meta.dirname, "../..");

/**
 * Sets up what users' hosts have: Docker's modules, br_netfilter, and IPv4 forwarding, which new namespaces inherit. An
 * emulated machine also needs longer timeouts and a compile cache.
 */
const prepare = `
cd '${root}'
export PATH='${programsBin}':$PATH
modprobe -a br_netfilter ip_vs
sysctl -q -w net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
export SKEIN_LAB_OFFLINE=1 SKEIN_LAB_PATIENCE=10 NODE_COMPILE_CACHE='${root}/.cache/vm/modules'
export SKEIN_LAB_RUNTIME='${process.env.SKEIN_LAB_RUNTIME ?? ""}'
`;

/** Warms the page cache so that engines start faster, because Docker gives its containerd only 15 s. */
const warmUp = `
for program in bin/skeind dockerd etcd docker runc; do $program --version >/dev/null 2>&1 || true; done
containerd --root /tmp/warm/root --state /tmp/warm/state --address /tmp/warm/socket >/dev/null 2>&1 & warm=$!
while kill -0 $warm && ! ctr --address /tmp/warm/socket version >/dev/null 2>&1; do sleep 0.2; done
kill $warm; wait $warm || true
rm -rf /tmp/warm
`;

const given = applyFlags(process.argv.slice(2));
const userMode = given[0] === "--user-mode";
/** test/run.ts passes `--report` to receive the results. */
const reports = given[Number(userMode)] === "--report";
const args = given.slice(Number(userMode) + Number(reports));
const dashes = args.indexOf("--");
const patterns = dashes < 0 ? args : [];
const files = globSync("test/{vm/suite,encryption}/*.ts", { cwd: root })
  .sort()
  .filter(
    (file) => patterns.length === 0 || patterns.some((pattern) => file === pattern || basename(file).includes(pattern)),
  );
/** These start no engine. */
const light = new Set([
  "balancer.ts",
  "encrypted.ts",
  "flow-sets.ts",
  "ingress-network.ts",
  "ipsec.ts",
  "wireguard.ts",
]);
const engines = dashes >= 0 || files.some((file) => !light.has(basename(file)));
const reporter = reports ? "./test/runner/reporter.ts" : "spec";
const suite = `bin/node --test --test-reporter=${reporter} --test-concurrency=1 ${files.join(" ")} </dev/null`;
const command = dashes < 0 ? suite : args.slice(dashes + 1).join(" ");
if (dashes < 0 && files.length === 0) throw new Error(`no file of test/vm/suite is called ${patterns.join(" or ")}`);

// Build the images outside the machine, where there is a network.
await archiveOf(imageCache, "basic");
let made = "";
if (dashes < 0 && files.some((file) => basename(file) === "systemd.ts")) {
  // The module reads the flags when it is loaded.
  const { prepareMachines } = await import("../support/machine.ts");
  prepareMachines();
  applyFlags(["--with", `package=${packageOf(version)}`]);
}
if (dashes < 0 && files.some((file) => file.includes("newer"))) newerDocker();
if (dashes < 0 && files.some((file) => file.includes("firewall"))) unpackedUfw();
if (dashes < 0 && files.some((file) => basename(file) === "migration.ts")) await postgresArchive();
if (dashes < 0 && files.some((file) => /\/(https|default-encryption-site)\.ts$/.test(file))) {
  // The module downloads its programs when it is loaded.
  const { httpsArchive } = await import("../support/https/images.ts");
  await httpsArchive("proxy");
}
if (dashes < 0 && files.some((file) => file.endsWith("-site.ts"))) await dumpImagesArchive();
if (dashes < 0 && files.some((file) => /-(tutorials|nat)\.ts$/.test(file)))
  for (const collection of collections) await archiveOf(imageCache, collection);
for (const name of ["SKEIN_LAB_DOCKERD", FLAGS_VARIABLE]) {
  if (process.env[name]) made += `export ${name}='${process.env[name]}'\n`;
}
const cache = join(root, ".cache", "vm");
const kernel = await (userMode ? userModeKernel(cache) : debianKernel(cache));
const interrupted = new AbortController();
for (const name of ["SIGINT", "SIGTERM"] as const) process.once(name, () => interrupted.abort());
process.exit(
  await runInMachine({
    kernel,
    command: prepare + made + (engines ? warmUp : "") + command,
    slowClock: dashes < 0 && files.some((file) => hasTag(file, "slowed-clock")),
    signal: interrupted.signal,
    interactive: dashes >= 0,
  }),
);
