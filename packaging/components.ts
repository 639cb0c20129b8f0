/** The programs that the release bundles, and the rules by which `renew-lock.ts` chooses their Debian packages. */
import { compareVersions } from "../src/base/process/programs.ts";

export interface Component {
  /** The first suite whose version is in range is used. */
  readonly suites: readonly string[];
  /** The oldest version, and the first that is too new. */
  readonly range: readonly [from: string, below?: string];
  /** Names of files in the package. */
  readonly files: readonly string[];
  readonly into?: string;
  /** Packages and sonames of the libraries that a minimal host lacks. */
  readonly libraries?: Readonly<Record<string, string>>;
  /** The suites of those libraries that do not come from the program's own. */
  readonly librarySuites?: Readonly<Record<string, string>>;
  /**
   * By package of a host's library: functions that its oldest version lacks, and that the program imports but never calls. They
   * become weak symbols, and the version that Debian derived from them is ignored. `test/host/glibc.ts` resolves all others.
   */
  readonly unusedImports?: Readonly<Record<string, readonly string[]>>;
  /** Source packages of statically linked code that the package does not declare. */
  readonly linked?: readonly string[];
  /** The package that has the files in older Debian releases. */
  readonly formerly?: string;
  /** `npm start` and `npm test` work without it. */
  readonly isOptional?: boolean;
  /** A version above the range writes data that those in the range cannot open. */
  readonly upgradesData?: boolean;
}

export type Components = Readonly<Record<string, Component>>;

/** Go programs of any suite run on glibc 2.34. Most of those in C do only if Debian 12 built them. */
const newest = ["sid", "testing", "stable"];
const debian12 = ["bookworm"];

/** By package. */
export const components: Components = {
  containerd: { suites: newest, range: ["2.1", "3"], files: ["containerd", "containerd-shim-runc-v2", "ctr"] },
  runc: {
    suites: [...newest, "experimental"],
    range: ["1.4.3", "1.5"],
    files: ["runc"],
    // A bundled libseccomp would not help: `runc init`, which loads the filter, does not inherit LD_LIBRARY_PATH.
    unusedImports: {
      libseccomp2: [
        "seccomp_export_bpf_mem",
        "seccomp_precompute",
        "seccomp_transaction_commit",
        "seccomp_transaction_reject",
        "seccomp_transaction_start",
      ],
    },
  },
  crun: {
    suites: newest,
    // Containers that an earlier release started with it keep calling it. It starts new ones only from `MIN_CRUN` on.
    range: ["1.28", "2"],
    files: ["crun"],
    libraries: { "libblake3-0": "libblake3.so.0", "libjson-c5": "libjson-c.so.5" },
    // Later builds need glibc 2.36.
    librarySuites: { "libjson-c5": "bookworm" },
  },
  // Data of 3.4 exists, and etcd cannot skip a minor version: a release with 3.6 must carry 3.5 too.
  "etcd-server": { suites: newest, range: ["3.5.30", "3.6"], files: ["etcd"], upgradesData: true },
  tini: { suites: debian12, range: ["0.19"], files: ["tini-static"], linked: ["glibc"] },
  libnftables1: {
    suites: debian12,
    range: ["1.0.6", "1.0.9"],
    files: ["libnftables.so.1"],
    into: "lib/nftables",
    libraries: {
      libgmp10: "libgmp.so.10",
      libjansson4: "libjansson.so.4",
      libmnl0: "libmnl.so.0",
      libnftnl11: "libnftnl.so.11",
      libxtables12: "libxtables.so.12",
    },
  },
  rsync: {
    suites: debian12,
    range: ["3.2.7", "4"],
    files: ["rsync"],
    libraries: {
      libacl1: "libacl.so.1",
      "liblz4-1": "liblz4.so.1",
      libpopt0: "libpopt.so.0",
      libssl3: "libcrypto.so.3",
      libxxhash0: "libxxhash.so.0",
      libzstd1: "libzstd.so.1",
      zlib1g: "libz.so.1",
    },
  },
  // Version 5 has another command line.
  lego: { suites: newest, range: ["4.35", "5"], files: ["lego"], isOptional: true },
  "docker-cli": { suites: newest, range: ["28.5"], files: ["docker"], formerly: "docker.io" },
  "docker-compose": {
    suites: newest,
    range: ["2.40"],
    files: ["docker-compose"],
    into: "cli-plugins",
    isOptional: true,
  },
  "docker-buildx": { suites: newest, range: ["0.29"], files: ["docker-buildx"], into: "cli-plugins", isOptional: true },
};

/** The libraries that every host has because systemd needs them, by package, in the oldest version that a supported host has. */
export const hostLibraries: Readonly<Record<string, { readonly soname: string; readonly version: string }>> = {
  libcap2: { soname: "libcap.so.2", version: "2.44" },
  libseccomp2: { soname: "libseccomp.so.2", version: "2.5.0" },
  libsystemd0: { soname: "libsystemd.so.0", version: "249" },
};

export function isInRange(debianVersion: string, [from, below]: Component["range"]): boolean {
  const version = debianVersion.replace(/^\d+:/, "");
  return compareVersions(version, from) >= 0 && (below === undefined || compareVersions(version, below) < 0);
}
