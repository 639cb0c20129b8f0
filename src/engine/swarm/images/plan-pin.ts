/**
 * Decides when a service's image pin changes, and to which images. The pin lists the IDs of the images, built or loaded
 * on managers, that the service's tasks run. Pure.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type ImagePin_Variant,
  ImagePin_VariantSchema,
  type ServiceSpec,
  TaskSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { parsePlatform } from "../../../base/platform.ts";
import { containerOf } from "../../../swarm/specs/image-pin.ts";
import { canonicalTaskSpec } from "../../../swarm/manager/deciding/records/canonical-spec.ts";
import { type ClockOffsets, localTime, managerTimes } from "./clocks.ts";
import { labelValue } from "../../../base/labels/values.ts";

/** The part of a spec whose change replaces all tasks. */
function workOf({ task, mode }: ServiceSpec) {
  const work = canonicalTaskSpec(task ?? create(TaskSpecSchema), mode);
  const container = containerOf(work);
  if (container) Object.assign(container, { imagePin: undefined, registryImage: undefined, pullOptions: undefined });
  work.placement = undefined;
  return work;
}

/** Whether the update replaces the tasks even if their image stays the same, or changes `skein.image.source`. */
export const replacesTasks = (before: ServiceSpec, after: ServiceSpec): boolean =>
  !equals(TaskSpecSchema, workOf(before), workOf(after)) ||
  labelValue(before.annotations?.labels, "skein.image.source") !==
    labelValue(after.annotations?.labels, "skein.image.source");

/** One manager's image of the tag. */
export interface TagReport {
  readonly nodeId: string;
  readonly taggedMs: number;
  readonly variants: readonly { readonly id: string; readonly platform: string }[];
}

/**
 * Returns, for each architecture, the images of the manager that set the tag last. If a manager is unreachable or has
 * lost the tag, its images in the current pin still compete, so that another manager's older build does not win.
 */
export function newestVariants(
  current: readonly ImagePin_Variant[],
  reports: readonly TagReport[],
  offsets: ClockOffsets,
): ImagePin_Variant[] {
  const dated = (nodeId: string, { id, platform }: TagReport["variants"][number], atMs: number) =>
    create(ImagePin_VariantSchema, {
      id,
      platform,
      nodeId,
      taggedMs: BigInt(Math.round(atMs)),
      times: managerTimes(atMs, offsets),
    });
  const all = [
    ...reports.flatMap(({ nodeId, taggedMs, variants }) => variants.map((variant) => dated(nodeId, variant, taggedMs))),
    ...current
      .filter(({ nodeId }) => !reports.some((report) => report.nodeId === nodeId))
      .map((variant) => dated(variant.nodeId, variant, localTime(variant.times, offsets) ?? Number(variant.taggedMs))),
  ].sort((a, b) => Number(b.taggedMs - a.taggedMs));
  return [...Map.groupBy(all, ({ platform }) => parsePlatform(platform).architecture).values()]
    .flatMap((group) => group.filter(({ nodeId }) => nodeId === group[0]?.nodeId))
    .sort((a, b) => a.platform.localeCompare(b.platform));
}
