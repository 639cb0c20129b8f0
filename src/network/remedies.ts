/** What an operator can do about a missing capability. Pure. */
import { type LinuxDistribution, kernelRemedies, moduleSource } from "../base/distribution.ts";
import type { MissingCapability } from "./types.ts";

export const remedyOf = (missing: MissingCapability, distribution: LinuxDistribution): string =>
  missing.cause === "module"
    ? kernelRemedies.module.replace("{module}", missing.module).replace("{source}", moduleSource(distribution))
    : kernelRemedies[missing.cause];
