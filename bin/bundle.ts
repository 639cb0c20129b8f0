/**
 * Bundles the console's page into dist/console/, `skeind` into dist/skeind/ and the CLI into dist/skein/.
 * `skeind` consists of main.js (the entry), daemon.js (the daemon), proxy-thread.js (the userland proxy),
 * resolver-child.js (the DNS resolver process), mount-child.js and file-copy-child.js (subprocesses that may block on
 * network file systems), and transfer-child.js and sandbox-child.js (the sandbox in which trees in use are copied).
 *
 * Both programs also run from source, and do so when the sources are newer than the bundle (bin/skeind). The bundle
 * uses a third less memory and starts in half the time, because Node strips no types, loads no 500 modules and retains
 * no comments. Packages run only the bundle, because Node does not strip types in node_modules.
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
/** The last file's modification time is compared with the sources. */
const entries = {
  "skein/run": "src/cli/run.ts",
  "skein/main": "src/cli/main.ts",
  "skein/doctor-actions": "src/cli/doctor/doctor-actions.ts",
  "skein/takeover-actions": "src/cli/takeover-actions.ts",
  "skein/sandbox-child": "src/kernel/process/sandbox-child.ts",
  "skeind/proxy-thread": "src/network/userland-proxy/thread.ts",
  "skeind/resolver-child": "src/network/dns/process/resolver-child.ts",
  "skeind/mount-child": "src/kernel/mounts/mount-child.ts",
  "skeind/file-copy-child": "src/engine/files/file-copy-child.ts",
  "skeind/transfer-child": "src/engine/volumes/transfer/transfer-child.ts",
  "skeind/sandbox-child": "src/kernel/process/sandbox-child.ts",
  "skeind/daemon": "src/daemon/daemon.ts",
  "skeind/main": "src/daemon/main.ts",
};
/**
 * Loads Node's built-in modules with `require`. An `import` reads every export, which triggers lazily loaded parts such
 * as the web client of `http` and the globbing of `fs`. That costs 2 MB per process.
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
      // The annotation lets esbuild drop unused exports.
      const each = names.map(
        (name, index) => `const _${index} = /* @__PURE__ */ get("${name}");export { _${index} as ${name} };`,
      );
      return {
        contents: `const all = require("${path}");const get = (name) => all[name];export default all;${each.join("")}`,
      };
    });
  },
};
/** esbuild hoists the `import` of an external package, which would load koffi for commands that never use it. */
const lazyKoffi: Plugin = {
  name: "lazy koffi",
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^koffi$/ }, ({ path, kind }) =>
      kind === "import-statement" ? { path, namespace: "lazy" } : undefined,
    );
    onLoad({ filter: /./, namespace: "lazy" }, () => ({ contents: 'export default require("koffi");' }));
  },
};
const freshOf = (name: string) => join(out, `${name}.${process.pid}.js`);
const nodeBundle = {
  absWorkingDir: root,
  bundle: true,
  platform: "node",
  format: "esm",
  target: "node26",
  // It locates its shared library relative to its own files.
  external: ["koffi"],
  // Identifiers are not minified, to keep stack traces readable.
  minifyWhitespace: true,
  minifySyntax: true,
  legalComments: "none",
  logLevel: "warning",
  plugins: [withoutFacades, lazyKoffi],
  // CommonJS packages need `require`.
  banner: { js: 'const require=process.getBuiltinModule("module").createRequire(import.meta.url);' },
} satisfies BuildOptions;
/**
 * Wraps the bundle in one function, whose compiled code can be cached completely (`src/daemon/code-cache.ts`), unlike a
 * module's.
 */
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
  // Replace each file atomically: a running console may serve it at any moment, and a copy of this tree may hard-link
  // it.
  for (const name of readdirSync(freshPage)) renameSync(join(freshPage, name), join(page, name));
} finally {
  rmSync(freshPage, { recursive: true, force: true });
}
for (const dir of new Set(Object.keys(entries).map((name) => join(out, dirname(name))))) {
  mkdirSync(dir, { recursive: true });
  // Remove leftovers of an interrupted run.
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
  // A running daemon has the old bundle in memory, so it can be replaced.
  for (const name of Object.keys(entries)) renameSync(freshOf(name), join(out, `${name}.js`));
} finally {
  for (const name of Object.keys(entries)) rmSync(freshOf(name), { force: true });
}

/**
 * A single non-ASCII character makes V8 store the source with two bytes per character, and esbuild does not escape them
 * in regular expressions.
 */
function inAscii(code: string): string {
  return code.replace(/[^\0-\x7f]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** The browser's assets. Nothing is loaded from other hosts. */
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
  // The console's server alone, for use in an image.
  await build({
    ...nodeBundle,
    entryPoints: { serve: "src/cli/serve-console.ts" },
    outdir: to,
  });
  for (const name of ["page", "terminal"]) renameSync(join(to, `${name}.style.css`), join(to, `${name}.css`));
  for (const name of ["index.html", "terminal.html", "icon.svg"])
    copyFileSync(join(root, "console", name), join(to, name));
  // Precompress the assets once, rather than on each request.
  for (const name of ["page.js", "page.css", "terminal.js", "terminal.css"])
    writeFileSync(join(to, `${name}.br`), brotliCompressSync(readFileSync(join(to, name))));
}
