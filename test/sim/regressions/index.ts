/** Scenarios that once violated an invariant, by the behaviour that they check. */
import { drains } from "./drains.ts";
import { failovers } from "./failovers.ts";
import { images } from "./images.ts";
import { jobs } from "./jobs.ts";
import { pins } from "./pins.ts";
import { placement } from "./placement.ts";
import { rollbacks } from "./rollbacks.ts";
import { trials } from "./trials.ts";
import { updates } from "./updates.ts";
import { volumeMoves } from "./volume-moves.ts";
import { writers } from "./writers.ts";

const subjects = [drains, failovers, images, jobs, pins, placement, rollbacks, trials, updates, volumeMoves, writers];

export const regressions = subjects.flatMap((subject) => Object.entries(subject));
