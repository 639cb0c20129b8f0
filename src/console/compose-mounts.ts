/**
 * A service's mounts in a Compose file. Only the short syntax is supported: a named volume or a host path, optionally read-only.
 * Any other mount of a running service is preserved, and a file that would change it is refused. Pure.
 */
import { invalid } from "../base/errors.ts";
import { valueAt } from "./edit.ts";

export const STACK_LABEL = "com.docker.stack.namespace";

/** A mount of the Engine API. */
export type ApiMount = Readonly<Record<string, unknown>>;

/** An entry of the file's top-level `volumes`. */
export interface VolumeDeclaration {
  readonly external: boolean;
  readonly name?: string | undefined;
}

const shortSyntax = /^([^:]+):(\/[^:]*)(?::(ro|rw))?$/;

export const shortForm = (mount: ApiMount, source = mount.Source): string =>
  `${source ?? ""}:${mount.Target}${mount.ReadOnly ? ":ro" : ""}`;

const isSet = (value: unknown): boolean =>
  typeof value === "object" && value !== null ? Object.values(value).some(isSet) : Boolean(value);

/** Whether the short syntax says everything about the mount. */
export function isExpressible(mount: ApiMount): boolean {
  const { Type, Source: _source, Target: _target, ReadOnly: _readOnly, VolumeOptions, ...options } = mount;
  const { Labels, ...volumeOptions } = (VolumeOptions ?? {}) as ApiMount;
  const hasOwnLabels = Object.keys(Labels ?? {}).some((label) => label !== STACK_LABEL);
  const isPlain = !isSet(options) && !isSet(volumeOptions) && !hasOwnLabels;
  return (Type === "volume" || Type === "bind") && isPlain && shortSyntax.test(shortForm(mount));
}

export function parseMount(line: string, stack: string, volumes: ReadonlyMap<string, VolumeDeclaration>): ApiMount {
  const [, source, target, mode] = shortSyntax.exec(line) ?? [];
  if (!source || !target) throw invalid(`volume ${line} is not supported: use name:/path or /path:/path`);
  if (/^[.~]/.test(source)) throw invalid(`volume ${line}: relative paths are not supported`);
  const common = { Target: target, ...(mode === "ro" && { ReadOnly: true }) };
  if (source.startsWith("/")) return { Type: "bind", Source: source, ...common };
  const { external = false, name } = volumes.get(source) ?? {};
  if (external) return { Type: "volume", Source: name ?? source, ...common };
  const options = { VolumeOptions: { Labels: { [STACK_LABEL]: stack } } };
  return { Type: "volume", Source: name ?? `${stack}_${source}`, ...common, ...options };
}

/** The service's mounts after the file is applied. Mounts that do not change keep their options and their order. */
export function mergeMounts(
  current: readonly ApiMount[],
  desired: readonly ApiMount[],
  stack: string,
): readonly ApiMount[] {
  const at = (mounts: readonly ApiMount[], { Target }: ApiMount) => mounts.find((mount) => mount.Target === Target);
  const retained = current.flatMap((mount) => {
    const next = at(desired, mount);
    if (!next) return isExpressible(mount) ? [] : [mount];
    if (next.Type === mount.Type && shortForm(next) === shortForm(mount)) return [mount];
    if (!isExpressible(mount)) {
      throw invalid(`the console cannot express the mount at ${mount.Target}; change it with docker stack deploy`);
    }
    const isOwn = valueAt(next, ["VolumeOptions", "Labels", STACK_LABEL]) !== undefined;
    if (mount.Type === "volume" && isOwn && next.Source === `${stack}_${mount.Source}`) {
      throw invalid(
        `volume ${mount.Source} at ${mount.Target} would be replaced by the volume ${next.Source}; declare it as external`,
      );
    }
    return [next];
  });
  return [...retained, ...desired.filter((mount) => !at(current, mount))];
}
