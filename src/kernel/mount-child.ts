/** The process of `mount-apart.ts`. */
import { serveApart } from "../base/apart.ts";
import { mountWith, unmountAll } from "./mount.ts";
import type { MountJob } from "./mount-apart.ts";

serveApart(({ target, wanted }: MountJob) => {
  if (wanted) mountWith(wanted.type, wanted.source, target, wanted.options);
  else unmountAll(target);
});
