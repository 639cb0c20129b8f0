/** Compares an upload with the running stack, by running `docker stack deploy` against a recording engine. */
import { isObject } from "../../base/collections/object.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { valueAt, withValue } from "../edit.ts";
import { type DockerCli, runStackDeploy } from "./cli.ts";
import { type CliHandler, listenerOf } from "./endpoint.ts";
import { type RecordedService, type Recording, recorder } from "./recorder.ts";
import type { StackComparison } from "../types.ts";
import { isUnanchored, type StackUpload, withUserPaths } from "./upload.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";

export interface RunningStack {
  readonly name: string;
  readonly services: readonly { ID: string; Version: { Index: number }; Spec: { Name: string } }[];
  /** All networks that services can use. */
  readonly networks: readonly { readonly Id: string; readonly Name: string; readonly [field: string]: unknown }[];
}

/** The image as the file spelled it. Only the CLI reads this label, and it changes no task. */
export const IMAGE_LABEL = "com.docker.stack.image";
const containerPath = ["TaskTemplate", "ContainerSpec"];

export const listAt = (value: unknown, ...path: string[]): readonly unknown[] => {
  const found = valueAt(value, path);
  return Array.isArray(found) ? found : [];
};

export async function loadStack(target: EngineAddress, name: string): Promise<RunningStack> {
  if (!/^[A-Za-z0-9][\w.-]*$/.test(name)) throw invalid(`invalid stack name: ${name}`);
  const filters = (filter: object) => `?filters=${encodeURIComponent(JSON.stringify(filter))}`;
  const [services, networks] = (await Promise.all([
    call(target, { path: `/services${filters({ label: [`${STACK_LABEL}=${name}`] })}` }),
    call(target, { path: "/skein/v1/swarm/networks" }),
  ])) as [RunningStack["services"], RunningStack["networks"]];
  return { name, services: services.toSorted((a, b) => (a.Spec.Name < b.Spec.Name ? -1 : 1)), networks };
}

/** The paths of the settings that differ. An absent setting equals an empty one. */
export function differingPaths(a: unknown, b: unknown, path: readonly string[] = []): string[] {
  const isNested = (value: unknown): value is Record<string, unknown> => isObject(value) || Array.isArray(value);
  if (!isNested(a) && !isNested(b))
    return (a ?? undefined) === (b ?? undefined) || (!a && !b && path.at(-2) !== "Labels") ? [] : [path.join(".")];
  const left = isNested(a) ? a : {};
  const right = isNested(b) ? b : {};
  const keys = new Set([...Object.keys(left), ...Object.keys(right)]);
  return [...keys].flatMap((key) => differingPaths(left[key], right[key], [...path, key]));
}

/**
 * Normalizes a spec for comparison. It drops the image label, and sorts the secrets and configs, because the CLI sends
 * two references to the same one in random order.
 */
function comparable(spec: unknown): unknown {
  const fileOf = (reference: unknown) => String(valueAt(reference, ["File", "Name"]));
  let result = withValue(spec, ["Labels", IMAGE_LABEL], undefined);
  for (const key of ["Secrets", "Configs"]) {
    const references = listAt(spec, ...containerPath, key).toSorted((a, b) => fileOf(a).localeCompare(fileOf(b)));
    if (references.length > 0) result = withValue(result, [...containerPath, key], references);
  }
  return result;
}

/** Throws if a service mounts a relative path, and the upload names no directory to resolve it against. */
function refuseUnanchoredBinds({ name, spec }: RecordedService): void {
  for (const mount of listAt(spec, ...containerPath, "Mounts")) {
    const source = String(valueAt(mount, ["Source"]) ?? "");
    if (isUnanchored(source)) {
      throw invalid(
        `service ${name} mounts the relative path ${withUserPaths(source)}: enter the directory on the nodes that it starts from`,
      );
    }
  }
}

/**
 * Adapts a spec for the managers' dry run, which cannot refer to objects that do not exist yet. A new version of a
 * secret or config is represented by the current version plus a forced update, which replaces the same tasks. Returns
 * undefined if the spec uses an entirely new network, secret or config.
 */
function plannable(spec: unknown, { networks, contents }: Recording): unknown {
  if (
    listAt(spec, "TaskTemplate", "Networks").some((attachment) =>
      networks.includes(String(valueAt(attachment, ["Target"]))),
    )
  )
    return undefined;
  let text = JSON.stringify(spec);
  const used = contents.filter(({ id }) => text.includes(JSON.stringify(id)));
  if (used.length === 0) return spec;
  for (const { id, replaces } of used) {
    if (replaces === undefined) return undefined;
    text = text.replaceAll(JSON.stringify(id), JSON.stringify(replaces));
  }
  return withForcedUpdate(JSON.parse(text));
}

export function withForcedUpdate(spec: unknown): unknown {
  const force = ["TaskTemplate", "ForceUpdate"];
  return withValue(spec, force, Number(valueAt(spec, force) ?? 0) + 1);
}

export function compareStack(
  target: EngineAddress,
  cli: DockerCli,
  stack: RunningStack,
  upload: StackUpload,
  signal: AbortSignal,
): Promise<StackComparison> {
  return compareDeploy(target, stack, (handle) =>
    runStackDeploy({ cli, stack: stack.name, upload, engine: listenerOf(handle), signal }),
  );
}

/** `deploy` runs the CLI against the given engine, and returns its warnings. */
export async function compareDeploy(
  target: EngineAddress,
  stack: RunningStack,
  deploy: (engine: CliHandler) => Promise<string[]>,
): Promise<StackComparison> {
  const { recording, handle } = recorder(target);
  const warnings = await deploy(handle);
  const normalized = async (body: unknown, prefix = "", query = "") =>
    comparable(await call(target, { method: "POST", path: `${prefix}/skein/v1/services/normalize${query}`, body }));
  const services = [];
  const problems = [];
  for (const recorded of recording.services.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const { name, spec, prefix } = recorded;
    refuseUnanchoredBinds(recorded);
    const found = stack.services.find(({ Spec }) => Spec.Name === name);
    const body = found && plannable(spec, recording);
    const path = `${prefix}/skein/v1/services/${found?.ID}/plan?version=${found?.Version.Index}`;
    try {
      const [before, after, plan] = await Promise.all([
        found && normalized(found.Spec),
        normalized(spec, prefix, body ? "" : "?check=1"),
        body ? call(target, { method: "POST", path, body }) : undefined,
      ]);
      const changed = !found || differingPaths(before, after).length > 0;
      services.push({ name, before, after, changed, ...((changed || listAt(plan, "steps").length > 0) && { plan }) });
    } catch (error) {
      problems.push(`service ${name}: ${messageOf(error)}`);
    }
  }
  if (problems.length > 0) throw invalid(problems.join("\n"));
  const names = new Set(services.map(({ name }) => name));
  return {
    services,
    networks: recording.networks.toSorted(),
    contents: recording.contents.map(({ kind, name, replaces }) => ({ kind, name, isNew: replaces === undefined })),
    others: stack.services.map(({ Spec }) => Spec.Name).filter((name) => !names.has(name)),
    warnings,
  };
}
