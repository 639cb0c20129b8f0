/**
 * Entry point of the image built by `console/Dockerfile`: `skein console` without the other commands, bundled as one
 * file.
 */
import { Command } from "commander";
import { consoleCommand } from "./console.ts";
import { reportError } from "./errors.ts";
import { addExamples } from "./examples.ts";

const program = new Command("skein").addCommand(consoleCommand());
addExamples(program, "skein");
await program.parseAsync(["console", ...process.argv.slice(2)], { from: "user" }).catch(reportError);
