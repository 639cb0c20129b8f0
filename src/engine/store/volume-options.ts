/** Validates the name and the mount options (`type`, `device` and `o`) of a volume of the `local` driver. */
import { invalid } from "../../base/errors.ts";

/** The other options that each option requires. */
const needs: Record<string, readonly string[]> = { type: ["device"], device: ["type"], o: ["device", "type"] };

/** Validates the options of the local driver, with Docker's error messages. */
export function verifyOptions(volume: string, options: Readonly<Record<string, string>>): void {
  const refuse = (why: string) => invalid(`create ${volume}: ${why}`);
  if (options.size !== undefined) throw refuse("quota size requested but no quota support");
  for (const name of Object.keys(options)) {
    const required = Object.hasOwn(needs, name) ? needs[name] : undefined;
    if (!required) throw refuse(`invalid option: ${JSON.stringify(name)}`);
    const missing = required.find((other) => options[other] === undefined);
    if (missing) throw refuse(`missing required option: ${JSON.stringify(missing)}`);
  }
}

/** The name becomes that of a directory. */
const NAME_MAX = 255;

export function verifyName(name: string): void {
  if (name.length > NAME_MAX)
    throw invalid(`a local volume's name has at most ${NAME_MAX} characters, not ${name.length}`);
  if (!/^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/.test(name)) {
    throw invalid(
      `create ${name}: "${name}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. ` +
        "If you intended to pass a host directory, use absolute path",
    );
  }
}
