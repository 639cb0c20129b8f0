/** BuildKit exporters: reports image exports, pushes images and sends files to the client. */
import { create, toBinary } from "@bufbuild/protobuf";
import { BytesMessageSchema } from "#proto/docker/buildkit/ssh_pb.js";
import { invalid, notFound, notImplemented } from "../../base/errors.ts";
import { num, optional, str, struct } from "../../base/go-json.ts";
import { splitReference } from "../../base/image-reference.ts";
import type { Images } from "../../engine/types.ts";
import { parseBool } from "../../engine/values.ts";
import { registryOf } from "../base-image.ts";
import { exportedTree } from "../files/platforms.ts";
import type { BuildClient, BuildOutput, BuildResult } from "../types.ts";
import type { Exporter, SolveJob } from "./job.ts";
import type { BuildSession } from "./sessions.ts";
import { sendFiles } from "./sync/send.ts";
import { withTransferProgress } from "./transfer-progress.ts";
import { isTrueAttribute } from "./attributes.ts";

const METHOD = "/moby.filesync.v1.FileSend/DiffCopy";

const namesOf = (text = ""): string[] => [...new Set(text.split(",").filter(Boolean))];

export const isPushed = ({ type, attrs }: Exporter): boolean =>
  (type === "moby" || type === "image") && isTrueAttribute(attrs.push);

/**
 * Refuses the options that Docker honours and Skein lacks. Docker ignores unknown ones, and its default image store
 * ignores the options for compression, media types and timestamps.
 */
function check({ type, attrs }: Exporter): void {
  const isArchive = type === "oci" || type === "docker";
  const isImage = type === "moby" || type === "image";
  const lacks = (name: string, value: string): boolean => {
    if (name === "tar") return isArchive && !isTrueAttribute(value);
    if (value === "" || value === "false") return false;
    if (/^annotation[-.[]/.test(name)) return isArchive || isImage;
    if (name === "push-by-digest") return isImage;
    if (name === "source-date-epoch") return !isImage;
    if (name === "compression") return isArchive && value !== "uncompressed";
    return isArchive && ["compression-level", "force-compression", "rewrite-timestamp", "oci-artifact"].includes(name);
  };
  for (const [name, value] of Object.entries(attrs)) {
    if (lacks(name, value)) throw notImplemented(`${name}=${value} for the exporter ${type}`);
  }
  if (type === "local") platformSplit(attrs);
}

function platformSplit({ "platform-split": text }: Exporter["attrs"]): boolean | undefined {
  const value = text === undefined ? undefined : parseBool(text);
  if (text !== undefined && value === undefined) throw invalid(`non-bool value for platform-split: ${text}`);
  return value;
}

/** Converts exporters, as Docker's built-in worker defines them, to build outputs. */
export function outputsOf(exporters: readonly Exporter[]): BuildOutput[] {
  const streams = exporters.filter(({ type }) => type === "oci" || type === "docker");
  const tars = exporters.filter(({ type }) => type === "tar");
  if (streams.length > 1 || tars.length > 1) throw notImplemented("several archives of one build");
  exporters.forEach(check);
  return exporters.map(({ type, attrs }) => {
    if (type === "moby" || type === "image") return { kind: "image", names: namesOf(attrs.name) };
    if (type === "oci" || type === "docker") return { kind: "archive", names: namesOf(attrs.name) };
    if (type === "local") return { kind: "directory" };
    if (type === "tar") return { kind: "files" };
    throw notFound(`exporter ${JSON.stringify(type)} could not be found`);
  });
}

/** Sends the result's files to the client. */
export async function exportFiles(
  job: SolveJob,
  result: BuildResult,
  session: BuildSession | undefined,
  isSplit: boolean,
): Promise<void> {
  const { exporters } = job.order;
  for (const [index, { type, attrs }] of exporters.entries()) {
    if (type === "moby" || type === "image") continue;
    if (!session?.supports(METHOD)) throw notFound(`method ${METHOD} not supported by the client`);
    const metadata = { "buildkit-attachable-exporter-id": String(index) };
    const { directory } = result;
    const tree = type === "local" && directory && exportedTree(directory.path, platformSplit(attrs) ?? isSplit);
    const call = session.channel.call(METHOD, { signal: job.signal, metadata });
    const archive = type === "tar" ? result.files : result.archive;
    if (tree) {
      await withTransferProgress(job.emit, "exporting to client directory", "copying files", (progress) =>
        sendFiles(call, tree, progress),
      );
    } else if (archive) {
      const step = type === "tar" ? "exporting to client tarball" : `exporting to ${type} image format`;
      await withTransferProgress(job.emit, step, "sending tarball", async (progress) => {
        let sent = 0;
        for await (const data of archive) {
          sent += data.length;
          progress(sent);
          await call.write(toBinary(BytesMessageSchema, create(BytesMessageSchema, { data })));
        }
        call.end();
        for await (const _ of call.received());
      });
    }
  }
}

/** Reports the export steps that clients expect. The image is already in the store when the builder finishes. */
export function reportImageExport({ emit }: SolveJob, id: string, names: readonly string[]): void {
  const step = "exporting to image";
  const at = Date.now();
  emit({ kind: "steps", steps: [{ id: step, name: step, inputs: [] }] });
  emit({ kind: "started", step, at });
  for (const action of [`writing image ${id}`, ...names.map((name) => `naming to ${name}`)]) {
    emit({ kind: "progress", step, id: action, action, current: 0, total: 0, startedAt: at, endedAt: at });
  }
  emit({ kind: "ended", step, at, cached: false });
}

const pushed = struct({
  id: optional(str),
  status: optional(str),
  progressDetail: optional(struct({ current: optional(num), total: optional(num) })),
  aux: optional(struct({ Digest: str, Size: num })),
});

/**
 * Pushes like `docker push`, with the client's credentials. Returns the descriptor under which the registry has the
 * image.
 */
export async function pushBuiltImage(
  job: SolveJob,
  images: Images,
  client: BuildClient,
  full: string,
): Promise<{ digest: string; size: number } | undefined> {
  const { repository, tag } = splitReference(full);
  const auth = await client.registryAuth?.(registryOf(full));
  const { signal, emit } = job;
  const step = `pushing ${full}`;
  let done: { digest: string; size: number } | undefined;
  await withTransferProgress(emit, step, "pushing layers", async () => {
    const startedAt = Date.now();
    for await (const line of images.push({ name: repository, tag, signal, ...(auth && { auth }) })) {
      const { aux, id, status, progressDetail } = pushed(line, "");
      if (aux) done = { digest: aux.Digest, size: aux.Size };
      if (id === undefined || status === undefined) continue;
      const { current = 0, total = 0 } = progressDetail ?? {};
      emit({ kind: "progress", step, id, action: status.toLowerCase(), current, total, startedAt });
    }
  });
  return done;
}
