/** A RUN command that failed. Each build protocol formats this error differently. */
import { SkeinError } from "../base/errors.ts";

export class BuildFailure extends SkeinError {
  /** The step's ID in build events. */
  readonly step: string;
  readonly command: readonly string[];
  readonly exitCode: number;
  /** Lines of the Dockerfile, from 1. */
  readonly lines: { readonly first: number; readonly last: number };

  constructor(given: {
    step: string;
    command: readonly string[];
    exitCode: number;
    lines: { first: number; last: number };
    /** The cause, if known. */
    why?: string;
  }) {
    // This is BuildKit's message; `api/build-classic-output.ts` has the classic builder's.
    super(
      "internal",
      `process ${JSON.stringify(given.command.join(" "))} did not complete successfully: exit code: ${given.exitCode}${given.why ? `: ${given.why}` : ""}`,
    );
    this.name = "BuildFailure";
    this.step = given.step;
    this.command = given.command;
    this.exitCode = given.exitCode;
    this.lines = given.lines;
  }
}
