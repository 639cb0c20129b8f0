/** Checks an image against a requested platform. Each stored image has one platform. */
import { notFound } from "../../../base/errors.ts";
import { formatPlatform, normalPlatform, type Platform, runsOn } from "../../../base/platform.ts";
import type { Image } from "../../../runtime/types.ts";

/** Throws Docker's error if the image is for another platform. */
export function requirePlatform(reference: string, image: Image, wanted: Platform | undefined, matches = runsOn): void {
  const actual = normalPlatform(image);
  if (!wanted || matches(wanted, actual)) return;
  throw notFound(
    `image with reference ${reference} was found but does not match the specified platform: ` +
      `wanted ${formatPlatform(wanted)}, actual: ${formatPlatform(actual)}`,
  );
}
