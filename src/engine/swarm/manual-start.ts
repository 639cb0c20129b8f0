/**
 * Refuses `docker start` and `docker restart` of a pinned task's container if its data is missing or unreadable, if it
 * is stopped for a job, or if the service allows one writer and another container of the slot may be writing.
 */
import { posix } from "node:path";
import { conflict } from "../../base/errors.ts";
import { shortId } from "../../base/id.ts";
import type { EngineContext } from "../context.ts";
import type { Container } from "../store/container.ts";
import type { DirectoryRecords } from "../volumes/directory-records.ts";
import { EXCLUSIVE_JOB_LABEL, NODE_LABEL, SERVICE_ID_LABEL, SERVICE_NAME_LABEL } from "./container.ts";
import { examinePinnedFiles } from "./start-check.ts";

const labelOf = ({ record }: Container, name: string): string => (record.task && record.config.Labels[name]) ?? "";
/** A task's name is SERVICE.SLOT.ID. */
const slotOf = (container: Container) => labelOf(container, "com.docker.swarm.task.name").split(".").at(-2);
/** A job stops nobody for a volume with a device, such as a shared backup repository. */
const volumesOf = ({ record }: Container): string[] =>
  record.hostConfig.Mounts.flatMap(({ Type, Source, VolumeOptions }) =>
    Type === "volume" && Source && !VolumeOptions?.DriverConfig?.Options.device ? Source : [],
  );

export async function checkManualStart(
  ctx: EngineContext,
  records: DirectoryRecords,
  container: Container,
): Promise<void> {
  const service = records.checkedService(labelOf(container, SERVICE_ID_LABEL));
  if (!service) return;
  const name = labelOf(container, SERVICE_NAME_LABEL);
  const slot = slotOf(container);
  const refusal = `cannot start this container of the pinned slot ${name}.${slot}`;
  const directories = container.record.hostConfig.Mounts.flatMap(({ Type, Source, ReadOnly, BindOptions }) => {
    if (Type === "bind" && ReadOnly) return [];
    const directory = records.recordedDirectory(Type === "bind" ? posix.resolve(Source) : Source);
    const ignoresSubmounts = Boolean(BindOptions?.NonRecursive) || /shared|slave/.test(BindOptions?.Propagation ?? "");
    return directory ? { ...directory, ignoresSubmounts } : [];
  });
  const { problems, warnings } = await examinePinnedFiles(records, directories);
  if (problems.length > 0) {
    throw conflict(
      `${refusal}: ${problems.join("; ")}. Mount its disk or restore the files, and try again. ` +
        `To start without them, first run 'skein service repin --force ${name}.${slot} ${labelOf(container, NODE_LABEL)}'`,
    );
  }
  const isSameSlot = (other: Container) => labelOf(other, SERVICE_ID_LABEL) === service.id && slotOf(other) === slot;
  const mayWrite = ({ up, holdsVolumes, restarts }: Container) => up || holdsVolumes || restarts > 0;
  const writer = ctx.registry.all().find((other) => other !== container && isSameSlot(other) && mayWrite(other));
  if (writer && service.needsSingleWriter) {
    throw conflict(
      `${refusal}: its container ${shortId(writer.id)} is running. Restart that one instead. ` +
        `If several writers are safe, run 'skein service pin --multiple-writers ${name}'`,
    );
  }
  if (container.up) return;
  const sharesVolume = (other: Container) => volumesOf(other).some((volume) => volumesOf(container).includes(volume));
  const job = ctx.registry
    .all()
    .find((other) => labelOf(other, EXCLUSIVE_JOB_LABEL) && mayWrite(other) && sharesVolume(other));
  if (job) {
    const jobName = labelOf(job, SERVICE_NAME_LABEL);
    throw conflict(
      `${refusal}: it is stopped for the job ${jobName}, and starts by itself afterwards. ` +
        `To end the job, run 'skein job stop ${jobName}'`,
    );
  }
  for (const warning of warnings)
    ctx.log.warn("a pinned task's directory has changed", { container: container.id, warning });
}
