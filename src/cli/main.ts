/** The entry point of the `skein` command. It is separate from `run.ts`, so that the latter's compiled code is cached. */
import { enableCompileCache } from "node:module";
import { codeCacheDir } from "../base/code-cache-dir.ts";

enableCompileCache(codeCacheDir);
// The specifier is a variable, so that the bundler does not inline the module.
const file = `./run.${import.meta.url.endsWith(".ts") ? "ts" : "js"}`;
await import(file);
