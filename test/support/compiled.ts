/**
 * Each file of tests is a process, and so is much of what they start. A process that finds one source missing in Node's cache loads
 * the program that strips types, which takes longer than most tests; and one that is killed leaves nothing in the cache. So one
 * process fills it for all.
 */
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { run } from "../../src/lab/process.ts";

/**
 * Has Node compile these modules and all that they import into `cache`, and run none of them: it compiles all before it runs the
 * first, which ends it. What cannot be compiled is left to whoever loads it.
 */
export async function compileAhead(files: readonly string[], cache: string): Promise<void> {
  const modules = ["data:text/javascript,process.exit()", ...files.map((file) => pathToFileURL(resolve(file)).href)];
  const input = Buffer.from(modules.map((url) => `import ${JSON.stringify(url)};`).join("\n"));
  await run([process.execPath, "--input-type=module"], { input, env: { ...process.env, NODE_COMPILE_CACHE: cache } });
}
