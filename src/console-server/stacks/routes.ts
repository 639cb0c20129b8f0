/** Routes for stack files: export a stack, compare a file with it, and deploy the file. */
import type { EngineAddress } from "../../base/engine-client.ts";
import { messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { str, struct } from "../../base/go-json.ts";
import { DeployLock } from "../../base/stacks/deploy-lock.ts";
import type { StackPlan } from "../../base/stacks/plan.ts";
import { deployChange } from "../../base/stacks/release-event.ts";
import { replayPlan } from "../../base/stacks/replay.ts";
import { loadStack } from "../../base/stacks/running.ts";
import { differingPaths } from "../../base/stacks/specs.ts";
import type { StackComparison } from "../../base/stacks/types.ts";
import { recordAudit } from "../audit.ts";
import { type ConsoleRoute, consoleRoute, pageJson } from "../routes.ts";
import { listContents } from "../secrets.ts";
import type { ApplyOutcome, StackExport, UploadPreview } from "../types.ts";
import { findDockerCli } from "./cli.ts";
import { cliWarnings, planUpload } from "./compare.ts";
import { stackFileOf } from "./export.ts";
import { historyRoutes } from "./history.ts";
import { parseUpload, type StackUpload, unsetVariables } from "./upload.ts";

/** Room for dozens of configs of the largest size, in base64. */
const MAX_UPLOAD_BYTES = 64 << 20;

/** Lists what an exported file fails to express, given its comparison with the running stack. */
function omissions({ comparison: { services, networks, others } }: StackPlan): string[] {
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

const previewOf = (comparison: StackComparison, upload: StackUpload): UploadPreview => ({
  ...comparison,
  warnings: cliWarnings(comparison),
  unsetVariables: unsetVariables(upload),
});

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
      const contentNames = new Map((await listContents(target, signal)).map(({ id, name }) => [id, name]));
      const file = stackFileOf(stack, contentNames);
      const omitted = await planUpload(target, cli, stack, parseUpload({ file }), signal).then(omissions, (error) => [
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
      const { comparison } = await planUpload(target, ...(await prepare(name)), upload, signal);
      return pageJson(previewOf(comparison, upload));
    }),
    // With the `fingerprint` of a preview, it applies only the changes that the preview showed.
    uploadRoute("deploy", async ({ body, params: { name = "" }, signal, user }) => {
      const upload = parseUpload(body);
      const { fingerprint } = struct({ fingerprint: str })(body, "");
      const outcome = (value: ApplyOutcome<UploadPreview>) => pageJson(value);
      // The page cannot interrupt a wait for the release, so the lock ends with the request. The managers judge the result.
      await using lock = new DeployLock(target, name, user.name, "deploy");
      const holder = await lock.tryLock();
      if (holder) return outcome({ holder });
      const plan = await planUpload(target, ...(await prepare(name)), upload, signal);
      const { comparison } = plan;
      if (fingerprint && fingerprint !== comparison.fingerprint)
        return outcome({ preview: previewOf(comparison, upload) });

      const changed = comparison.services.flatMap((service) => (service.changed || service.plan ? service.name : []));
      const audit = { type: "stack", id: name, name, change: deployChange(changed) };
      const warnings: string[] = [];
      // Without the request's signal: closing the page must not leave the stack half deployed.
      const apply = async () => void warnings.push(...(await replayPlan(target, plan, { signal: lock.signal })));
      const hasChanges = changed.length + comparison.networks.length + comparison.contents.length > 0;
      try {
        await (hasChanges ? lock.release({ commit: "", changed, awaited: plan.order, stopped: [] }, apply) : apply());
      } catch (error) {
        await recordAudit(target, user, { ...audit, action: "deploy-failed" });
        throw new SkeinError("unavailable", `the deploy failed, and may be partly applied: ${messageOf(error)}`);
      }
      await recordAudit(target, user, { ...audit, action: "deploy" });
      return outcome({ warnings });
    }),
    ...historyRoutes(target),
  ];
}
