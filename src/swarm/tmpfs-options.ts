/** The options of a tmpfs mount in SwarmKit's message: Docker's list of `[name]` and `[name, value]` entries, as JSON text. */
import { list, str } from "../base/go-json.ts";

/** No options are "", so that a spec without any equals the one stored before, and an update restarts no task. */
export const encodeTmpfsOptions = (options: readonly (readonly string[])[]): string =>
  options.length === 0 ? "" : JSON.stringify(options);

/** Text that is no such list means no options, as on a Docker node. */
export function decodeTmpfsOptions(text: string): string[][] {
  try {
    return list(list(str))(JSON.parse(text), "Options");
  } catch {
    return [];
  }
}
