/** `docker push`: one tag, or all of a repository. */
import { splitReference } from "../../base/image-reference.ts";
import type { Progress } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import type { Json, PushRequest } from "../types.ts";
import { requirePlatform } from "../containers/config/platform.ts";
import { progressStream } from "./progress-stream.ts";

/** Yields progress messages for the CLI, and a final one with the digest and size of each tag. */
export async function* push(ctx: EngineContext, request: PushRequest): AsyncGenerator<Json> {
  const { repository, tag: own } = splitReference(request.name);
  yield { status: `The push refers to repository [${withDomain(repository)}]` };
  for (const { tag, reference } of await tagsOf(ctx, repository, request.tag || own)) {
    const { auth, signal, platform } = request;
    const image = platform && (await ctx.runtime.images.find(reference, platform));
    if (image) requirePlatform(reference, image, platform);
    let done: { digest: string; size: number } | undefined;
    yield* progressStream<Progress & Json>(async (report) => {
      done = await ctx.runtime.images.push(reference, {
        onProgress: (item) => report({ ...item }),
        ...(auth && { auth }),
        ...(signal && { signal }),
        ...(platform && { platform }),
      });
    });
    if (!done) continue;
    const { digest, size } = done;
    ctx.events.emit({ type: "image", action: "push", id: reference, attributes: { name: reference } });
    yield { status: `${tag}: digest: ${digest} size: ${size}` };
    yield { progressDetail: {}, aux: { Tag: tag, Digest: digest, Size: size } };
  }
}

async function tagsOf(
  ctx: EngineContext,
  repository: string,
  wanted: string,
): Promise<{ tag: string; reference: string }[]> {
  if (wanted !== "") return [{ tag: wanted, reference: `${repository}:${wanted}` }];
  const full = withDomain(repository);
  const tags = (await ctx.runtime.images.list())
    .flatMap((image) => image.references)
    .filter((name) => name.startsWith(`${full}:`) && !name.slice(full.length + 1).includes("/"))
    .map((name) => name.slice(full.length + 1))
    .sort();
  // If there is no tag, try "latest", so that the store fails with Docker's message.
  return (tags.length ? tags : ["latest"]).map((tag) => ({ tag, reference: `${repository}:${tag}` }));
}

/** "docker.io/library/alpine" for "alpine"; a first part with a dot, a colon or the name localhost is a registry. */
function withDomain(repository: string): string {
  const [first = "", ...rest] = repository.split("/");
  if (rest.length === 0) return `docker.io/library/${first}`;
  return /[.:]/.test(first) || first === "localhost" ? repository : `docker.io/${repository}`;
}
