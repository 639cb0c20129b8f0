/** The building blocks of the generators. */
import * as fc from "fast-check";

export const oneOf = fc.constantFrom;
export const yes = fc.constant(true);

export const sometimes = <T>(percent: number, arbitrary: fc.Arbitrary<T>) =>
  fc.oneof(
    { withCrossShrink: true },
    { weight: 100 - percent, arbitrary: fc.constant(undefined) },
    { weight: percent, arbitrary },
  );

/** The label `skein.placement.stay`, with the percentages of its two values. */
export const stayLabel = (pinned: number, unpinned: number) =>
  sometimes(
    pinned + unpinned,
    fc.oneof({ weight: pinned, arbitrary: yes }, { weight: unpinned, arbitrary: fc.constant(false) }),
  );

export const weighted = (...choices: [number, fc.Arbitrary<unknown>][]) =>
  fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));
