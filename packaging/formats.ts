/** Packs a release's tree as a tarball, a .deb or an .rpm. Each function writes into `out` and returns the file's name. */
import { copyFileSync, mkdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { type Architecture, outputOf } from "./debian-archive.ts";
import { version, write } from "./tree.ts";

export interface Packing {
  readonly tree: string;
  readonly architecture: Architecture;
  /** An empty directory on the tree's file system. */
  readonly work: string;
  readonly out: string;
}

const rpmCpus = { amd64: "x86_64", arm64: "aarch64" };

export const fileNames = (architecture: Architecture) => ({
  tar: `skein-${version}-linux-${architecture}.tar.gz`,
  deb: `skein_${version}_${architecture}.deb`,
  rpm: `skein-${version}-1.${rpmCpus[architecture]}.rpm`,
});

const source = (name: string): string => readFileSync(join(import.meta.dirname, name), "utf8");
const lifecycle = (): string => ["lifecycle.sh", "units.sh"].map(source).join("\n");

/** Replaces each @NAME@ in a file of this directory. */
function filled(name: string, values: Readonly<Record<string, string>> = {}): string {
  const all: Record<string, string> = { VERSION: version, LIFECYCLE: lifecycle(), ...values };
  return source(name).replace(/@([A-Z]+)@/g, (whole, key: string) => all[key] ?? whole);
}

function linkedCopy(tree: string, to: string): string {
  outputOf("cp", ["-al", tree, to]);
  return to;
}

function tar({ tree, architecture, work, out }: Packing): string {
  const file = fileNames(architecture).tar;
  const name = basename(file, ".tar.gz");
  write(join(linkedCopy(tree, join(work, name)), "install"), filled("tar/install", { ARCH: architecture }), 0o755);
  outputOf("tar", ["--owner=root:0", "--group=root:0", "--sort=name", "-czf", join(out, file), name], work);
  return file;
}

function deb({ tree, architecture, work, out }: Packing): string {
  const size = outputOf("du", ["-sk", "--apparent-size", tree]).split("\t")[0] ?? "";
  const copy = linkedCopy(tree, join(work, "tree"));
  const control = join(copy, "DEBIAN");
  mkdirSync(control);
  write(join(control, "control"), filled("debian/control", { ARCH: architecture, SIZE: size }));
  write(
    join(control, "conffiles"),
    "/etc/skein/skeind.json\n/etc/logrotate.d/skein\n/etc/needrestart/conf.d/skein.conf\n",
  );
  for (const name of ["preinst", "postinst", "postrm", "prerm"])
    write(join(control, name), filled(`debian/${name}`), 0o755);
  for (const name of ["templates", "triggers"]) write(join(control, name), source(`debian/${name}`));
  const file = fileNames(architecture).deb;
  outputOf("dpkg-deb", ["--build", "--root-owner-group", "-Zzstd", "-z3", copy, join(out, file)]);
  return file;
}

function rpm({ tree, architecture, work, out }: Packing): string {
  const cpu = rpmCpus[architecture];
  const spec = join(work, "skein.spec");
  write(spec, filled("rpm/skein.spec", { LIFECYCLE: lifecycle().replaceAll("%", "%%") }));
  const macros = [`_topdir ${work}`, `_tmppath ${work}`, `_dbpath ${work}/db`, `tree ${tree}`];
  outputOf("rpmbuild", [
    "-bb",
    "--quiet",
    `--target=${cpu}-linux`,
    ...macros.flatMap((macro) => ["--define", macro]),
    spec,
  ]);
  const file = fileNames(architecture).rpm;
  copyFileSync(join(work, "RPMS", cpu, file), join(out, file));
  return file;
}

export const formats = { tar, deb, rpm };
