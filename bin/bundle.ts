/**
 * Bundles the console's page into dist/console/, `skeind` into dist/skeind/ and the command line into dist/skein/main.js. Of
 * `skeind` its first lines are one file, main.js, all that these load another, daemon.js, its thread that carries connections a
 * third, proxy-thread.js, and the processes that wait for file servers two more, mount-child.js and file-copy-child.js.
 * Both programs run from their sources as well, and do so whenever these are newer than the bundle (bin/skeind); the bundle
 * takes a third less memory and starts in half the time: no types to strip, no 500 modules, none of the comments and white
 * space that an engine keeps of every source it has loaded. Packages run only the bundle: Node strips no types in node_modules.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { builtinModules, createRequire } from "node:module";
import { dirname, join } from "node:path";
import { brotliCompressSync } from "node:zlib";
import { type BuildOptions, build as esbuild, type Plugin } from "esbuild";

/** bin/build runs this from standard input, in the root of the package. */
const root = process.cwd();
const out = join(root, "dist");
/** The last is the one whose age counts. */
const entries = {
  "skein/main": "src/cli/main.ts",
  "skeind/proxy-thread": "src/network/userland-proxy/thread.ts",
  "skeind/mount-child": "src/kernel/mounts/mount-child.ts",
  "skeind/file-copy-child": "src/engine/file-copy-child.ts",
  "skeind/daemon": "src/daemon/daemon.ts",
  "skeind/main": "src/daemon/main.ts",
};
/**
 * Node's own modules, taken by `require`. An `import` of one reads all that it exports, and so loads what Node itself would
 * load at its first use: of `http` a client for the web, of `fs` patterns for files. That is 2 MB in every process.
 */
const withoutFacades: Plugin = {
  name: "without facades",
  setup({ onResolve, onLoad }) {
    const require = createRequire(import.meta.url);
    const own = new Set(builtinModules.map((name) => name.replace(/^(node:)?/, "node:")));
    onResolve({ filter: /^[\w:/]+$/ }, ({ path, kind, namespace }) => {
      const name = path.replace(/^(node:)?/, "node:");
      const isImported = kind === "import-statement" || kind === "dynamic-import";
      return isImported && namespace !== "node" && own.has(name) ? { path: name, namespace: "node" } : undefined;
    });
    onLoad({ filter: /./, namespace: "node" }, ({ path }) => {
      const names = Object.getOwnPropertyNames(require(path)).filter(
        (name) => /^[\w$]+$/.test(name) && name !== "default",
      );
      // What nobody uses is not read: a call that is marked so may be left out.
      const each = names.map(
        (name, index) => `const _${index} = /* @__PURE__ */ get("${name}");export { _${index} as ${name} };`,
      );
      return {
        contents: `const all = require("${path}");const get = (name) => all[name];export default all;${each.join("")}`,
      };
    });
  },
};
const freshOf = (name: string) => join(out, `${name}.${process.pid}.js`);
const nodeBundle = {
  absWorkingDir: root,
  bundle: true,
  platform: "node",
  format: "esm",
  target: "node24",
  // It finds its shared library beside itself.
  external: ["koffi"],
  // Names stay, for stack traces in the log.
  minifyWhitespace: true,
  minifySyntax: true,
  legalComments: "none",
  logLevel: "warning",
  plugins: [withoutFacades],
  // Packages that are CommonJS still want `require`.
  banner: { js: 'const require=process.getBuiltinModule("module").createRequire(import.meta.url);' },
} satisfies BuildOptions;
/** One function, whose compiled code can be kept whole (`src/daemon/code-cache.ts`); modules are not so. */
const oneFunction = {
  ...nodeBundle,
  format: "cjs",
  define: { "import.meta.url": "bundleUrl" },
  banner: {
    js:
      '(function(exports,require,module,__filename,__dirname){"use strict";' +
      'const bundleUrl=require("node:url").pathToFileURL(__filename).href;',
  },
  footer: { js: "})" },
} satisfies BuildOptions;
/** The source files that ended up in any bundle. `packaging/notices.ts` collects the licenses of their packages. */
const inputs = new Set<string>();
async function build(options: BuildOptions): Promise<void> {
  const { metafile } = await esbuild({ ...options, metafile: true });
  for (const output of Object.values(metafile.outputs)) for (const file of Object.keys(output.inputs)) inputs.add(file);
}
const page = join(out, "console");
const freshPage = `${page}.${process.pid}`;
try {
  await bundlePage(freshPage);
  mkdirSync(page, { recursive: true });
  // Each file at once: a console that runs may be asked for it at any moment, and a copy of this tree may share it by a link.
  for (const name of readdirSync(freshPage)) renameSync(join(freshPage, name), join(page, name));
} finally {
  rmSync(freshPage, { recursive: true, force: true });
}
for (const dir of new Set(Object.keys(entries).map((name) => join(out, dirname(name))))) {
  mkdirSync(dir, { recursive: true });
  // What a bundling that was killed has left.
  for (const name of readdirSync(dir)) {
    const pid = /^[\w-]+\.(\d+)\.js$/.exec(name)?.[1];
    if (pid && !existsSync(`/proc/${pid}`)) rmSync(join(dir, name), { force: true });
  }
}
try {
  const { "skeind/daemon": daemon, ...modules } = entries;
  const fresh = (some: Readonly<Record<string, string>>) =>
    Object.fromEntries(Object.entries(some).map(([name, file]) => [`${name}.${process.pid}`, file]));
  await build({ ...nodeBundle, entryPoints: fresh(modules), outdir: out });
  await build({ ...oneFunction, entryPoints: fresh({ "skeind/daemon": daemon }), outdir: out });
  writeFileSync(freshOf("skeind/inputs"), `${[...inputs].sort().join("\n")}\n`);
  renameSync(freshOf("skeind/inputs"), join(out, "inputs.txt"));
  for (const name of Object.keys(entries)) writeFileSync(freshOf(name), inAscii(readFileSync(freshOf(name), "utf8")));
  // Replaced at once: whoever runs on the old one has all of it in memory.
  for (const name of Object.keys(entries)) renameSync(freshOf(name), join(out, `${name}.js`));
} finally {
  for (const name of Object.keys(entries)) rmSync(freshOf(name), { force: true });
}

/** One other character, and the engine keeps two bytes for each: esbuild leaves those of patterns as they are. */
function inAscii(code: string): string {
  return code.replace(/[^\0-\x7f]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** What browsers load: everything is in these files, nothing comes from elsewhere. */
async function bundlePage(to: string): Promise<void> {
  await build({
    absWorkingDir: root,
    entryPoints: {
      page: "console/main.tsx",
      "page.style": "console/style.css",
      terminal: "console/terminal.ts",
      "terminal.style": "console/terminal.css",
    },
    outdir: to,
    bundle: true,
    minify: true,
    format: "esm",
    target: "es2023",
    jsx: "automatic",
    jsxImportSource: "preact",
    legalComments: "none",
    logLevel: "warning",
  });
  // Its server for an image, without the rest of the house.
  await build({
    ...nodeBundle,
    entryPoints: { serve: "src/cli/serve-console.ts" },
    outdir: to,
  });
  for (const name of ["page", "terminal"]) renameSync(join(to, `${name}.style.css`), join(to, `${name}.css`));
  for (const name of ["index.html", "terminal.html", "icon.svg"])
    copyFileSync(join(root, "console", name), join(to, name));
  // As browsers take them: packed once here, and not at each request.
  for (const name of ["page.js", "page.css", "terminal.js", "terminal.css"])
    writeFileSync(join(to, `${name}.br`), brotliCompressSync(readFileSync(join(to, name))));
}
