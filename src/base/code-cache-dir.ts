/** Where compiled code is cached. It lives next to the code and is equally trusted: in /tmp, other users could plant code that root then runs. */
import { fileURLToPath } from "node:url";

export const codeCacheDir = fileURLToPath(new URL("../../node_modules/.cache/skein", import.meta.url));
