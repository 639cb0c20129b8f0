/** Finds or builds the package for each host. */
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { invalid, SkeinError } from "../../base/errors.ts";
import { isCheckout, packageRoot } from "../../base/installation.ts";
import { compareVersions } from "../../base/process/programs.ts";
import { namesIn, readText } from "../../base/storage/file.ts";
import { VERSION } from "../../engine/version.ts";
import { currentContext } from "../docker-context.ts";
import { chooseEngine } from "../engine-selection.ts";
import { writeStderr } from "../output.ts";
import { localContext } from "./context.ts";
import type { SurveyedHost } from "./facts.ts";

const namePatterns = {
  deb: /^skein_(\d[\w.+~-]*)_(amd64|arm64)\.deb$/,
  rpm: /^skein-(\d[\w.+~]*)-\d+\.(x86_64|aarch64)\.rpm$/,
  tar: /^skein-(\d[\w.+~-]*)-linux-(amd64|arm64)\.tar\.gz$/,
};
const sources = ["bin", "console", "etc", "packaging", "proto", "src", "package-lock.json"];

interface PackageName {
  readonly path: string;
  readonly format: string;
  readonly version: string;
  readonly architecture: string;
}

export interface HostPackage extends PackageName {
  readonly checksum: string;
}

/** The packages among these files, the newest version first. */
const packagesAmong = (paths: readonly string[]): PackageName[] =>
  paths
    .flatMap((path) =>
      Object.entries(namePatterns).flatMap(([format, pattern]) => {
        const [, version, cpu = ""] = pattern.exec(basename(path)) ?? [];
        return version ? { path, format, version, architecture: /^(amd|x86)/.test(cpu) ? "amd64" : "arm64" } : [];
      }),
    )
    .sort((a, b) => compareVersions(b.version, a.version));

const packagesIn = (directory: string) => packagesAmong(namesIn(directory).map((name) => join(directory, name)));

const packageFor = (host: SurveyedHost, available: readonly PackageName[]): PackageName | undefined =>
  host.formats.flatMap((format) =>
    available.filter((file) => file.format === format && file.architecture === host.architecture),
  )[0];

/** The packages of the newest version in a directory, or the one in a file. */
function givenPackages(path: string): PackageName[] {
  const found = statSync(path).isDirectory() ? packagesIn(path) : packagesAmong([path]);
  if (found.length === 0)
    throw invalid(`--package: ${path} has no package with its original name, such as skein_${VERSION}_amd64.deb`);
  return found.filter(({ version }) => version === found[0]?.version);
}

/** A build is not reproducible, so a needless one would make every host look outdated. */
const isCurrent = ({ path }: PackageName): boolean =>
  spawnSync("find", [...sources, "-newer", path], { cwd: packageRoot, encoding: "utf8" }).stdout === "";

/** The variables that select the build's engine. One behind SSH is most likely the swarm's manager, which a build would starve. */
function buildEngine(): string[] {
  if (chooseEngine({}, process.env, false).target.kind !== "ssh") return [];
  return ["DOCKER_HOST=", `DOCKER_CONTEXT=${localContext(currentContext(process.env)) ?? "default"}`];
}

function buildCommand(options: readonly string[]): [string, ...string[]] {
  if (process.getuid?.() === 0 && existsSync("/etc/debian_version")) return ["bin/setup", "package", ...options];
  const target = ["--target", "packages", "--output", "packages", "--build-arg", `OPTIONS=${options.join(" ")}`];
  return ["env", ...buildEngine(), "docker", "build", ...target, "-f", "packaging/demo/Dockerfile", "."];
}

function builtPackages(hosts: readonly SurveyedHost[]): PackageName[] {
  if (!isCheckout()) throw invalid("give the hosts' package with --package FILE or DIR; only a checkout can build it");
  const built = () => packagesIn(join(packageRoot, "packages")).filter(({ version }) => version === VERSION);
  const current = built().filter(isCurrent);
  if (hosts.every((host) => packageFor(host, current))) return current;
  const options = [
    ...["--format", ...new Set(hosts.flatMap(({ formats }) => formats.slice(0, 1)))],
    ...["--arch", ...new Set(hosts.map(({ architecture }) => architecture))],
  ];
  writeStderr("Building the package, which takes a few minutes.\n");
  const [program, ...args] = buildCommand(options);
  if (spawnSync(program, args, { cwd: packageRoot, stdio: ["ignore", 2, 2] }).status === 0) return built();
  throw new SkeinError("unavailable", "failed to build the package; no host was changed", {
    hint: `name one with --package, start a local Docker with buildx, or on Debian run: sudo ${join(packageRoot, "bin/setup")} package ${options.join(" ")}`,
  });
}

/** Computes the checksum, and compares it with the `SHA256SUMS` beside the file, if that lists it. */
function withChecksum(file: PackageName): HostPackage {
  const checksum = createHash("sha256").update(readFileSync(file.path)).digest("hex");
  const listed = readText(join(dirname(file.path), "SHA256SUMS"))
    .split("\n")
    .map((line) => line.trim().split(/\s+\*?/))
    .find(([, name = ""]) => basename(name) === basename(file.path));
  if (listed && listed[0]?.toLowerCase() !== checksum)
    throw invalid(`${file.path} does not have the checksum that SHA256SUMS lists; copy or build it again`);
  return { ...file, checksum };
}

export function packagesFor(hosts: readonly SurveyedHost[], given: string | undefined): Map<SurveyedHost, HostPackage> {
  if (hosts.length === 0) return new Map();
  const available = given === undefined ? builtPackages(hosts) : givenPackages(given);
  const verified = new Map<PackageName, HostPackage>();
  return new Map(
    hosts.map((host) => {
      const file = packageFor(host, available);
      if (!file)
        throw invalid(
          `${host.name} needs a ${host.formats.join(" or ")} package of ${available[0]?.version} for ${host.architecture}, but there is none`,
        );
      const result = verified.get(file) ?? withChecksum(file);
      verified.set(file, result);
      return [host, result];
    }),
  );
}

export const packagesText = (packages: ReadonlyMap<SurveyedHost, HostPackage>): string =>
  [...new Set(packages.values())].map(({ path }) => `Package: ${path}\n`).join("");
