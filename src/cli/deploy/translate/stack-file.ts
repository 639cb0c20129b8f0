/** Writes a translated project as a stack file, and adds the settings that its format lacks to the CLI's requests. */
import { stringify } from "yaml";
import { isObject, valueAt, withValue } from "../../../base/collections/object.ts";
import { printableText } from "../../../base/quoting.ts";
import type { ServiceDraft, StackDraft, StackFields } from "./draft.ts";
import { swarmServiceName } from "./inputs.ts";
import { stackServiceKey } from "../../../base/compose-names.ts";
import { anything, list, str, struct } from "../../../base/go-json.ts";

/** Holds the settings that the stack format lacks. `docker stack deploy` ignores it; only `skein deploy` applies it. */
export const EXTENSION_KEY = "x-skein-container-spec";

const isEmpty = (value: unknown): boolean => typeof value === "object" && Object.keys(value ?? {}).length === 0;
const withoutEmpty = (fields: StackFields): StackFields =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined && !isEmpty(value)));

function serviceFields({ fields, ports, deploy, labels, constraints, source }: ServiceDraft): StackFields {
  const placement = withoutEmpty({ ...source.deploy.placement.raw, constraints });
  return withoutEmpty({
    ...fields,
    ports,
    deploy: withoutEmpty({ ...deploy, placement, labels: { ...labels, ...source.deploy.labels } }),
  });
}

export function renderStackFile({ project, services, objects }: StackDraft): string {
  const sections = Object.entries(objects).map(([section, byKey]) => [
    section,
    Object.fromEntries(Object.entries(byKey).map(([key, fields]) => [key, withoutEmpty(fields)])),
  ]);
  const document = withoutEmpty({
    services: Object.fromEntries(
      services.map((service) => [stackServiceKey(project, service.name), serviceFields(service)]),
    ),
    ...Object.fromEntries(sections),
    [EXTENSION_KEY]: withoutEmpty(
      Object.fromEntries(services.map(({ name, extension }) => [stackServiceKey(project, name), extension])),
    ),
  });
  // The CLI substitutes variables in values, but not in keys.
  const escapeDollars = (_key: unknown, value: unknown) =>
    typeof value === "string" ? value.split("$").join("$$") : value;
  const text = stringify(document, escapeDollars, {
    compat: "yaml-1.1",
    defaultKeyType: "PLAIN",
    defaultStringType: "QUOTE_DOUBLE",
    doubleQuotedAsJSON: true,
    aliasDuplicateObjects: false,
  });
  // The CLI's parser refuses some control characters, and takes others for line breaks.
  return printableText(text);
}

function mergeFields(base: unknown, added: unknown): unknown {
  if (!isObject(added)) return added ?? base;
  if (Array.isArray(base)) return base.map((mount) => mergeFields(mount, added[String(valueAt(mount, ["Target"]))]));
  return Object.entries(added).reduce(
    (merged, [key, value]) => withValue(merged, [key], mergeFields(valueAt(base, [key]), value)),
    base,
  );
}

function withoutNameAlias(spec: unknown, { networksWithoutAlias }: ServiceDraft, alias: string): unknown {
  const path = ["TaskTemplate", "Networks"];
  if (networksWithoutAlias.length === 0) return spec;
  const attachments = list(anything)(valueAt(spec, path), "Networks").map((attachment) => {
    const { Target, Aliases } = struct({ Target: str, Aliases: list(str) })(attachment, "Networks");
    const others = Aliases.filter((name) => name !== alias);
    return networksWithoutAlias.includes(Target) ? withValue(attachment, ["Aliases"], others) : attachment;
  });
  return withValue(spec, path, attachments);
}

/** Adds the settings that the stack format lacks to a service spec that the CLI has sent. */
export function extendServiceSpec(spec: unknown, { project, services }: StackDraft): unknown {
  const service = services.find(({ name }) => swarmServiceName(project, name) === valueAt(spec, ["Name"]));
  const merged = mergeFields(spec, { TaskTemplate: { ContainerSpec: service?.extension, Resources: service?.swap } });
  const extended = service ? withoutNameAlias(merged, service, stackServiceKey(project, service.name)) : merged;
  const platforms = service?.platforms ?? [];
  return platforms.length > 0 ? withValue(extended, ["TaskTemplate", "Placement", "Platforms"], platforms) : extended;
}
