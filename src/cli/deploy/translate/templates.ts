/**
 * Finds values with `{{` that are not valid templates. The managers refuse those too, but only after the builds, without
 * a remedy, and with the whole value in their message.
 */
import { create } from "@bufbuild/protobuf";
import { AnnotationsSchema } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../base/errors.ts";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { expand } from "../../../base/template.ts";
import { IMAGE_LABEL } from "../../../base/stacks/specs.ts";
import { sampleTemplateContext } from "../../../swarm/specs/templates.ts";
import { followsCompose, type ServiceDraft, type StackDraft } from "./draft.ts";
import { swarmServiceName } from "./inputs.ts";

/** Runs after all labels have been added, because a template can read them. */
export function checkValueTemplates(service: ServiceDraft, { project, findings }: StackDraft): void {
  if (followsCompose(service)) return;
  const { source, image } = service;
  const labels = {
    ...service.labels,
    ...source.deploy.labels,
    [STACK_LABEL]: project.name,
    [IMAGE_LABEL]: image.reference,
  };
  const context = sampleTemplateContext(
    create(AnnotationsSchema, { name: swarmServiceName(project, service.name), labels }),
  );
  const cause = service.getsDefaults ? "the service has a deploy section" : "skein deploy did not create the service";
  const check = (key: string, value = "") => {
    try {
      if (value.includes("{{")) expand(value, context);
    } catch (error) {
      findings.fail(
        `${service.place}.${key}`,
        `{{ starts a template because ${cause}, and this one is invalid (${messageOf(error)}); ` +
          'to pass it on as text, write each {{ as {{"{{"}}',
      );
    }
  };
  for (const [name, value] of Object.entries(source.environment)) check(`environment.${name}`, value);
  check("hostname", source.hostname);
  for (const mount of source.volumes) {
    for (const path of [mount.source, mount.target]) check(`volumes (${mount.target})`, path);
  }
}
