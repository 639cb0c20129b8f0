/** Entry point of the `skein` command line. */
import { reportError } from "./errors.ts";
import { createProgram } from "./program.ts";

await createProgram().parseAsync().catch(reportError);
