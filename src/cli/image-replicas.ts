/** Has the managers copy the images that only the swarm has. */
import { call, type EngineAddress, EngineRefusal } from "../base/engine-client.ts";
import { messageOf } from "../base/errors.ts";
import { list, str, struct } from "../base/go-json.ts";
import { writeStderr } from "./output.ts";

export const imageFailuresShape = struct({ failures: list(struct({ service: str, reason: str })) });

/** Covers all services unless `stack` is given. They run without the copies, so a failure is only a warning. */
export async function keepImagesOnTwoNodes(target: EngineAddress, stack = ""): Promise<void> {
  const path = `/skein/v1/images/replicate?${new URLSearchParams({ stack })}`;
  const warn = (subject: string, reason: string) =>
    writeStderr(`warning: failed to copy ${subject} to a second node; a lost host may need a build: ${reason}\n`);
  try {
    const { failures } = imageFailuresShape(await call(target, { method: "POST", path, timeoutMs: 0 }), "");
    for (const { service, reason } of failures) warn(`the image of ${service}`, reason);
  } catch (error) {
    // Managers of 0.7 lack the route.
    if (!(error instanceof EngineRefusal && error.code === "notFound")) warn("the images", messageOf(error));
  }
}
