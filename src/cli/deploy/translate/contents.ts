/** Translates secrets and configs, and turns mounted files of the project into them. */
import { posix, relative } from "node:path";
import { derivedName, followsCompose, type ServiceDraft, type StackDraft, type StackFields } from "./draft.ts";
import { isSiteSecret } from "./https.ts";
import type { ClientFile } from "./inputs.ts";
import type { ComposeMount } from "./project.ts";

/** The managers accept only contents that are smaller than this, and not empty. */
const sizeLimits = { secrets: 500 * 1024, configs: 1000 * 1024 };

export const isPathWithin = (directory: string, path: string): boolean =>
  relative(directory, path).split("/")[0] !== "..";

export function translateContents(stack: StackDraft): void {
  const { project, objects, findings } = stack;
  for (const kind of ["secrets", "configs"] as const) {
    for (const [key, { raw, name, external, file, content, environment }] of Object.entries(project[kind])) {
      // A secret that only builds use must not be stored in the swarm.
      const isMounted = stack.services.some(({ fields }) => fields[kind].some(({ source }) => source === key));
      if (!isMounted && !(kind === "secrets" && isSiteSecret(name, stack))) continue;
      if (external) {
        objects[kind][key] = { name, external };
        continue;
      }
      const path = file || `./${kind}-${key}`;
      objects[kind][key] = { name, file: path, labels: raw.labels, template_driver: raw.template_driver };
      const text = environment ? (stack.variables[environment] ?? "") : content;
      if (!file) stack.inlineFiles.set(path, text);

      const found = file ? stack.fileAt(file) : { isReadableFile: true, size: Buffer.byteLength(text) };
      const origin = file || (environment ? `the variable ${environment}` : "its content");
      if (file && !isPathWithin(stack.directory, file))
        findings.note(
          `${kind}.${key}`,
          `warning: ${file} is outside the project's directory, and is sent to the swarm`,
        );
      const fail = (problem: string) => findings.fail(`${kind}.${key}`, `${origin} ${problem}`);
      if (!found?.isReadableFile) fail("is not a readable file");
      else if (found.size === 0) fail(`is empty, and a swarm has no empty ${kind}`);
      else if (found.size >= sizeLimits[kind]) fail(`must be smaller than ${sizeLimits[kind] / 1024} KiB; mount it`);
    }
  }
}

/**
 * Only a private file keeps its owner. For a world-readable file the owner makes no difference, and it would restart
 * the service whenever another user deploys.
 */
const permissionsOf = ({ mode, uid, gid }: ClientFile): StackFields => ({
  mode: mode & 0o555,
  ...(!(mode & 0o004) && { uid: String(uid), gid: String(gid) }),
});

/** Compose mounts the file of a secret or config, so a script is executable and a key is private. A swarm's default is 0444. */
export function keepFilePermissions(service: ServiceDraft, stack: StackDraft): void {
  if (!service.getsDefaults) return;
  for (const kind of ["secrets", "configs"] as const) {
    for (const reference of service.fields[kind]) {
      const path = stack.project[kind][String(reference.source)]?.file;
      const file = path && stack.fileAt(path);
      if (!file || (reference.mode ?? reference.uid ?? reference.gid) !== undefined) continue;
      // A service that was written for a swarm may rely on reading a private file as any user.
      if (followsCompose(service)) Object.assign(reference, permissionsOf(file));
      else if (file.mode & 0o100) reference.mode = 0o555;
    }
  }
}

/**
 * Turns a read-only bind mount of a project file into a config, or into a secret if the file is not world-readable.
 * Returns false if the mount must remain a bind mount.
 */
export function mountAsContent({ source, target, read_only }: ComposeMount, service: ServiceDraft, stack: StackDraft) {
  const file = read_only && isPathWithin(stack.directory, source) ? stack.fileAt(source) : undefined;
  if (!file?.isReadableFile) return false;
  const kind = file.mode & 0o004 ? "configs" : "secrets";
  // A copy would miss what a service writes later, such as a renewed certificate.
  const isWritten = stack.services.some((writer) =>
    writer.source.volumes.some(
      (mount) => mount.type === "bind" && !mount.read_only && isPathWithin(mount.source, source),
    ),
  );
  if (file.size === 0 || file.size >= sizeLimits[kind] || isWritten) return false;

  const name = derivedName(stack.project.name, relative(stack.directory, source));
  stack.objects[kind][name] = { name, file: source };
  service.fields[kind].push({ source: name, target, ...permissionsOf(file) });
  return true;
}

export const contentTarget = (kind: "secrets" | "configs", name: string): string =>
  posix.resolve(kind === "secrets" ? "/run/secrets" : "/", name);

/** Lists each use of a client's file as a secret or config. It needs all services' mounts to have been translated. */
export const fileContents = ({ services, objects, inlineFiles }: StackDraft) =>
  services.flatMap((service) =>
    (["secrets", "configs"] as const).flatMap((kind) =>
      service.fields[kind].flatMap(({ source, target }) => {
        const file = objects[kind][String(source)]?.file;
        if (typeof file !== "string" || inlineFiles.has(file)) return [];
        return { service, kind, name: String(source), file, target: contentTarget(kind, String(target ?? source)) };
      }),
    ),
  );

/** Under Compose a secret or config is a mount of its file, and so follows what a service writes there. */
export function warnOfWrittenContents(stack: StackDraft): void {
  for (const { service, kind, name, file } of fileContents(stack)) {
    const writer = stack.paths.find(({ isWritable, clientPath }) => isWritable && isPathWithin(clientPath, file));
    if (!writer) continue;
    stack.findings.note(
      `${kind}.${name}`,
      `warning: this is a copy of this machine's ${file}, so ${service.name} will not see what ${writer.service.name} ` +
        `writes there. To share the file, mount ${writer.key} in ${service.name} with :ro instead`,
    );
  }
}
