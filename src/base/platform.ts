/** Platforms in the words of images ("linux/arm64/v8"). Every spelling that Docker takes means the same here. Pure. */
import { invalid } from "./errors.ts";

export interface Platform {
  readonly os: string;
  readonly architecture: string;
  /** "" where the architecture says all. */
  readonly variant: string;
}

const architectures = new Map<string, readonly [architecture: string, variant?: string]>(
  Object.entries({
    x86_64: ["amd64"],
    "x86-64": ["amd64"],
    i386: ["386"],
    i486: ["386"],
    i586: ["386"],
    i686: ["386"],
    aarch64: ["arm64"],
    armhf: ["arm", "v7"],
    armel: ["arm", "v6"],
    arm: ["arm", "v7"],
  } satisfies Record<string, [architecture: string, variant?: string]>),
);
/** The first of an architecture's variants is the architecture itself. */
const usual: Record<string, string> = { amd64: "v1", arm64: "v8" };
const systems = ["linux", "windows", "darwin", "freebsd"];

/** One of several spellings in the usual one. */
export function normalPlatform(of: { os?: string; architecture?: string; variant?: string | null }): Platform {
  const named = (of.architecture ?? "").toLowerCase();
  const os = (of.os ?? "").toLowerCase();
  const [architecture, implied = ""] = architectures.get(named) ?? [named];
  const given = (of.variant ?? "").toLowerCase().replace(/^(\d)/, "v$1").replace(/\.0$/, "");
  const variant = given === usual[architecture] ? "" : given || implied;
  return { os: os === "macos" ? "darwin" : os, architecture, variant };
}

/** This machine. */
export function hostPlatform(): Platform {
  const names: Partial<Record<NodeJS.Architecture, string>> = { x64: "amd64", ia32: "386" };
  return normalPlatform({ os: "linux", architecture: names[process.arch] ?? process.arch });
}

/** What users write: "linux/arm64/v8", "arm64" or "linux" alone, the rest being this machine's. */
export function parsePlatform(text: string): Platform {
  const parts = text.split("/");
  if (parts.length > 3 || parts.some((part) => !/^[A-Za-z0-9_.-]+$/.test(part))) {
    throw invalid(`${JSON.stringify(text)} is an invalid platform specifier`);
  }
  const host = hostPlatform();
  const [first = "", architecture, variant] = parts;
  if (architecture !== undefined) return normalPlatform({ os: first, architecture, ...(variant && { variant }) });
  const { os } = normalPlatform({ os: first });
  return systems.includes(os) ? { ...host, os } : normalPlatform({ os: host.os, architecture: first });
}

export const formatPlatform = ({ os, architecture, variant }: Platform): string =>
  [os, architecture, variant].filter(Boolean).join("/");

/** How well what there is runs on what is wanted: 0 is the same, less is an older variant; undefined: not at all. */
function fitness(wanted: Platform, have: Platform): number | undefined {
  if (wanted.os !== have.os || wanted.architecture !== have.architecture) return undefined;
  const number = ({ architecture, variant }: Platform) => Number((variant || usual[architecture] || "v0").slice(1));
  const older = number(wanted) - number(have);
  return older >= 0 ? -older : undefined;
}

export const runsOn = (wanted: Platform, have: Platform): boolean => fitness(wanted, have) !== undefined;

/** The one of several that suits a platform best. */
export function bestFor<T>(wanted: Platform, all: readonly T[], platformOf: (one: T) => Platform): T | undefined {
  const fitting = all.flatMap((one) => {
    const fits = fitness(wanted, platformOf(one));
    return fits === undefined ? [] : [{ one, fits }];
  });
  return fitting.sort((a, b) => b.fits - a.fits)[0]?.one;
}

/** The 32-bit platform that a 64-bit CPU also runs. */
const narrower: Readonly<Record<string, Omit<Platform, "os">>> = {
  amd64: { architecture: "386", variant: "" },
  arm64: { architecture: "arm", variant: "v8" },
};

/** Like `bestFor`, but falls back to 386 for amd64 and to arm for arm64, as Docker's pull does. */
export function bestCompatible<T>(
  wanted: Platform,
  all: readonly T[],
  platformOf: (one: T) => Platform,
): T | undefined {
  const fallback = narrower[wanted.architecture];
  return bestFor(wanted, all, platformOf) ?? (fallback && bestFor({ os: wanted.os, ...fallback }, all, platformOf));
}

export const isCompatible = (wanted: Platform, have: Platform): boolean =>
  bestCompatible(wanted, [have], (one) => one) !== undefined;
