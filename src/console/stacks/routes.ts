/** Routes for stack files: export a stack, compare a file with it, and deploy the file. */
import { messageOf, notFound } from "../../base/errors.ts";
import { recordAudit } from "../audit.ts";
import type { EngineAddress } from "../../base/engine-client.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "../routes.ts";
import { findDockerCli, runStackDeploy } from "./cli.ts";
import { compareStack, differingPaths, loadStack } from "./compare.ts";
import { checkStackData } from "./data-warnings.ts";
import { forwardTo, listenerOf } from "./endpoint.ts";
import { stackFileOf } from "./export.ts";
import type { StackComparison, StackExport } from "../types.ts";
import { parseUpload } from "./upload.ts";

/** Room for dozens of configs of the largest size, in base64. */
const MAX_UPLOAD_BYTES = 64 << 20;

/** Lists what an exported file fails to express, given its comparison with the running stack. */
function omissions({ services, networks, others }: StackComparison): string[] {
  const settings = services.flatMap(({ name, before, after }) => {
    // List indexes are dropped from the paths, because a position is of little use to the user.
    const paths = before ? differingPaths(before, after).map((path) => path.replace(/\.\d+(?=\.|$)/g, "")) : [];
    return [...new Set(paths)].map((path) => `${name}: ${path.replace(/^TaskTemplate\.(?:ContainerSpec\.)?/, "")}`);
  });
  return [
    ...others.map((name) => `${name}: a name without the stack's prefix`),
    ...networks.map((name) => `services without a network; they would join ${name}`),
    ...settings,
  ];
}

export function stackRoutes(target: EngineAddress): ConsoleRoute[] {
  const prepare = (name: string) => Promise.all([findDockerCli(), loadStack(target, name)]);
  const uploadRoute = (action: string, handle: Parameters<typeof consoleRoute>[3]): ConsoleRoute => ({
    ...consoleRoute("admin", "POST", `/api/stacks/:name/${action}`, handle),
    maxBodyBytes: MAX_UPLOAD_BYTES,
  });
  return [
    consoleRoute("admin", "GET", "/api/stacks/:name/compose", async ({ params: { name = "" }, signal }) => {
      const [cli, stack] = await prepare(name);
      if (stack.services.length === 0) throw notFound(`stack ${name} not found`);
      const file = stackFileOf(stack, !cli.isLegacy);
      const omitted = await compareStack(target, cli, stack, parseUpload({ file }), signal).then(omissions, (error) => [
        `unknown, because the file cannot be deployed as it is: ${messageOf(error)}`,
      ]);
      const head = [
        "Not expressed in this file; deploying it changes these settings:",
        ...omitted.map((line) => `  ${line}`),
      ];
      const comment =
        omitted.length > 0 ? head.map((line) => `# ${line.replace(/[\p{Cc}\p{Zl}\p{Zp}]+/gu, " ")}\n`).join("") : "";
      return pageJson({ file: comment + file, omitted } satisfies StackExport);
    }),
    uploadRoute("compare", async ({ body, params: { name = "" }, signal }) => {
      const upload = parseUpload(body);
      const comparison = await compareStack(target, ...(await prepare(name)), upload, signal);
      await checkStackData(target, comparison);
      return pageJson(comparison);
    }),
    uploadRoute("deploy", async ({ body, params: { name = "" }, signal, user }) => {
      const upload = parseUpload(body);
      const [cli, stack] = await prepare(name);
      // The CLI stops at the first error, which would leave the stack half deployed. A preview finds most errors first.
      const comparison = await compareStack(target, cli, stack, upload, signal);
      await checkStackData(target, comparison);
      const change = comparison.services
        .flatMap((service) => (service.changed || service.plan ? service.name : []))
        .join(", ");
      const audit = { type: "stack", action: "deploy", id: name, name } as const;
      try {
        // Without the request's signal: closing the page must not leave the stack half deployed.
        const warnings = await runStackDeploy({ cli, stack: name, upload, engine: listenerOf(forwardTo(target)) });
        await recordAudit(target, user, { ...audit, change });
        return pageJson({ warnings });
      } catch (error) {
        await recordAudit(target, user, { ...audit, change: `failed, and may be partly applied: ${change}` });
        throw error;
      }
    }),
  ];
}
