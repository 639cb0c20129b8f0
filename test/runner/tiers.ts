/** The tiers and their parts. The folder of a test file decides where it belongs. */
import { globSync } from "node:fs";
import { resolve } from "node:path";

export const root = resolve(import.meta.dirname, "../..");

/** Each folder of the extended tier is one of its named parts. */
export const tiers = {
  default: ["unit", "tutorials"],
  integration: ["sim", "kernel", "swarm", "e2e", "interop", "console", "compat", "encryption"],
  extended: ["clients", "parity", "host", "takeover", "seeds", "long", "history", "vm"],
} satisfies Record<string, string[]>;

export type Tier = keyof typeof tiers;

export const isTier = (name: string): name is Tier => Object.hasOwn(tiers, name);

export const folderOf = (file: string): string => file.split("/")[1] ?? "";

export const tierOf = (file: string): Tier | undefined =>
  Object.keys(tiers)
    .filter(isTier)
    .find((tier) => tiers[tier].includes(folderOf(file)));

const entryPoints = ["test/**/*.test.ts", "test/{encryption,host,vm/suite}/*.ts", "test/{clients,parity}/run.ts"];

export const testFiles = (): string[] => globSync(entryPoints, { cwd: root }).sort();

/** Whether the file is a program that reports its result only by its exit status. */
export const isProgram = (file: string): boolean => file.endsWith("/run.ts");

export const needsVirtualMachine = (file: string): boolean => ["vm", "encryption"].includes(folderOf(file));

export const needsRoot = (file: string): boolean => file.endsWith(".root.test.ts") || !file.endsWith(".test.ts");

/** Whether the file only computes, rather than waiting for daemons in real time. */
export const isInProcess = (file: string): boolean => ["unit", "sim", "seeds"].includes(folderOf(file));
