/** Runs the command line. `program.ts` assembles the subcommands, and `errors.ts` prints an error that one of them throws. */
import { reportError } from "./errors.ts";
import { handleOutputErrors } from "./output.ts";
import { createProgram } from "./program.ts";

handleOutputErrors();
await (await createProgram(process.argv[2])).parseAsync().catch(reportError);
