/**
 * Enforces the layering in docs/architecture.md: there are no import cycles, no module imports a higher one, and the
 * linter's rules name exactly the existing modules.
 */
import assert from "node:assert/strict";
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join, normalize, resolve } from "node:path";
import { test } from "node:test";
import * as z from "zod";
import { spawnSync } from "node:child_process";
import { tmpdir } from "node:os";

const root = resolve(import.meta.dirname, "../../..");
const modules = readdirSync(join(root, "src")).sort();

type Imports = ReadonlyMap<string, readonly string[]>;

const IMPORT = /^(?:import|export)\b[^;"]*?from "(\.[^"]+)"|\bimport\("(\.[^"]+)"\)|^import "(\.[^"]+)"/gm;

function importsIn(file: string, text: string): string[] {
  return [...text.matchAll(IMPORT)].map(([, a, b, c]) => normalize(join(dirname(file), a ?? b ?? c ?? "")));
}

const files = globSync("src/**/*.ts", { cwd: root });
const imports: Imports = new Map(files.map((file) => [file, importsIn(file, readFileSync(join(root, file), "utf8"))]));

/** Returns each import cycle found as a path from a file back to itself. Type imports count too. */
function cyclesIn(graph: Imports): string[] {
  const found: string[] = [];
  const done = new Set<string>();
  const walk = (file: string, way: readonly string[]): void => {
    if (way.includes(file)) found.push([...way.slice(way.indexOf(file)), file].join(" → "));
    if (way.includes(file) || done.has(file)) return;
    for (const next of graph.get(file) ?? []) walk(next, [...way, file]);
    done.add(file);
  };
  for (const file of graph.keys()) walk(file, []);
  return found;
}

const Rules = z.object({
  overrides: z.array(
    z.object({
      includes: z.tuple([z.string()]),
      linter: z.object({
        rules: z.object({
          style: z.object({
            noRestrictedImports: z.object({
              level: z.literal("error"),
              options: z.object({ patterns: z.tuple([z.object({ group: z.array(z.string()), message: z.string() })]) }),
            }),
          }),
        }),
      }),
    }),
  ),
});

const { overrides } = z
  .object({ overrides: z.array(z.looseObject({ includes: z.array(z.string()) })) })
  .parse(JSON.parse(readFileSync(join(root, "biome.json"), "utf8")));

const isModuleRule = ({ includes: [path = ""] }: { includes: string[] }) => /^src\/[^/]+\/\*\*$/.test(path);

/** The imports that the linter forbids for each module. */
const forbidden = new Map(
  Rules.parse({
    overrides: overrides.filter((override) => "linter" in override && isModuleRule(override)),
  }).overrides.map(({ includes, linter }) => {
    const [{ group }] = linter.rules.style.noRestrictedImports.options.patterns;
    return [
      includes[0].replace(/^src\/|\/\*\*$/g, ""),
      group.map((pattern) => pattern.replace(/^\*\*\/|\/\*\*$/g, "")),
    ];
  }),
);
const allowed: Imports = new Map(
  modules.map((moduleName) => [
    moduleName,
    modules.filter((other) => other !== moduleName && !forbidden.get(moduleName)?.includes(other)),
  ]),
);

test("there are no import cycles", () => {
  assert.ok(files.length > 500 && [...imports.values()].flat().length > 2_000, "the imports are read");
  assert.deepEqual(cyclesIn(imports), []);
  assert.deepEqual(
    [...imports].flatMap(([file, all]) => all.filter((one) => !existsSync(join(root, one))).map((one) => [file, one])),
    [],
  );
});

test("a cycle is detected with every form of import", () => {
  const text = `import { a } from "./b.ts";\nimport {\n  type C,\n} from "../c.ts";\nexport * from "./d.ts";\nimport("./e.ts");\n`;
  assert.deepEqual(importsIn("src/x/a.ts", text), ["src/x/b.ts", "src/c.ts", "src/x/d.ts", "src/x/e.ts"]);
  assert.deepEqual(cyclesIn(new Map(Object.entries({ a: ["b", "c"], b: ["c"], c: ["d"], d: ["b"] }))), [
    "b → c → d → b",
  ]);
});

test("the linter's rules name exactly the existing modules and forbid upward imports", () => {
  assert.deepEqual([...forbidden.keys()].sort(), modules);
  assert.deepEqual(
    [...new Set([...forbidden.values()].flat())].filter((moduleName) => !modules.includes(moduleName)),
    [],
  );
  assert.deepEqual(cyclesIn(allowed), []);
});

test("every module has a README", () => {
  assert.deepEqual(
    modules.filter((moduleName) => !existsSync(join(root, "src", moduleName, "README.md"))),
    [],
  );
});

test("every module follows its import rule", () => {
  const roomOf = (file: string) => file.split("/")[1] ?? "";
  const wrong = [...imports].flatMap(([file, all]) =>
    all.filter((one) => forbidden.get(roomOf(file))?.includes(roomOf(one))).map((one) => `${file} → ${one}`),
  );
  assert.deepEqual(
    wrong.filter((edge) => !edge.startsWith("src/cli/console.ts → src/console-server/")),
    [],
  );
});

test("other modules import network and gossip only through their entry points", () => {
  const doors: Record<string, readonly string[]> = {
    network: [
      "src/network/types.ts",
      "src/network/controller.ts",
      "src/network/inspect/types.ts",
      "src/network/trace/protocol.ts",
    ],
    gossip: ["src/gossip/types.ts", "src/gossip/gossip.ts", "src/gossip/keys.ts"],
  };
  const roomOf = (file: string) => file.split("/")[1] ?? "";
  const beside = [...imports].flatMap(([file, all]) =>
    all
      .filter((one) => roomOf(one) !== roomOf(file) && doors[roomOf(one)]?.includes(one) === false)
      .map((one) => `${file} → ${one}`),
  );
  assert.deepEqual(beside, []);
});

for (const name of ["network", "engine", "diagnostics"]) {
  test(`no import in src/${name} goes to a higher layer`, () => {
    // The README lists the layers from the top down, one numbered line each.
    const layers = [...readFileSync(join(root, `src/${name}/README.md`), "utf8").matchAll(/^\d+\. (`.*?`): /gm)].map(
      ([, names = ""]) => names.split(", ").map((entry) => `src/${name}/${entry.slice(1, -1)}`),
    );
    const isInside = (file: string) => file.startsWith(`src/${name}/`);
    const folderOf = (file: string) => file.replace(/^(src\/\w+\/[^/]+\/).*/, "$1");
    const depthOf = (file: string): number => {
      const own = layers.findIndex((layer) => layer.includes(file));
      const depth = own >= 0 ? own : layers.findIndex((layer) => layer.includes(folderOf(file)));
      assert.ok(depth >= 0, `${file} is in no layer`);
      return depth;
    };
    const edges = files
      .filter(isInside)
      .flatMap((file) => (imports.get(file) ?? []).filter(isInside).map((to) => [file, to] as const));
    assert.deepEqual(
      edges.filter(([file, to]) => depthOf(to) < depthOf(file)).map((edge) => edge.join(" → ")),
      [],
    );
    if (name === "network") return;
    const between = edges.map((edge) => edge.map(folderOf) as [string, string]).filter(([from, to]) => from !== to);
    const folders = new Map(
      [...Map.groupBy(between, ([from]) => from)].map(([from, all]) => [from, all.map(([, to]) => to)]),
    );
    assert.deepEqual(cyclesIn(folders), [], "not even within a layer");
  });
}

const managerLayers = ["manager.ts", "host", "types.ts", "serving", "membership", "deciding", "common"];

test("no import in src/swarm/manager goes to a higher layer", () => {
  const entries = readdirSync(join(root, "src/swarm/manager")).filter((name) => name !== "README.md");
  assert.deepEqual(entries.sort(), managerLayers.toSorted());
  const depthOf = (file: string) => managerLayers.findIndex((layer) => file.startsWith(`src/swarm/manager/${layer}`));
  const upward = [...imports].flatMap(([file, all]) =>
    all.filter((to) => depthOf(to) >= 0 && depthOf(to) < depthOf(file)).map((to) => `${file} → ${to}`),
  );
  assert.deepEqual(upward, []);
});

/** Lints a copy of the configuration with only these files. */
function lint(sources: Record<string, string>) {
  using copy = mkdtempDisposableSync(join(tmpdir(), "skein-lint-"));
  for (const file of ["biome.json", ".gitignore", "src/runtime/paths/no-file-calls.grit"])
    cpSync(join(root, file), join(copy.path, file));
  for (const [file, text] of Object.entries(sources)) {
    mkdirSync(dirname(join(copy.path, file)), { recursive: true });
    writeFileSync(join(copy.path, file), text);
  }
  const args = ["lint", "--reporter=github", "--max-diagnostics=none", ...Object.keys(sources)];
  return spawnSync(join(root, "node_modules/.bin/biome"), args, { cwd: copy.path, encoding: "utf8" });
}

test("the linter refuses the upward imports in src/swarm/manager, and no others", () => {
  const folders = managerLayers.filter((layer) => !layer.endsWith(".ts"));
  const sources: Record<string, string> = {};
  const upward: string[] = [];
  for (const from of folders) {
    for (const to of ["../../engine", ...folders]) {
      const file = `src/swarm/manager/${from}/${basename(to)}.ts`;
      sources[file] = `export { a } from "../${to}/a.ts";\n`;
      if (folders.indexOf(to) < folders.indexOf(from)) upward.push(file);
    }
  }
  const refused = lint(sources).stdout.match(/(?<=noRestrictedImports,file=)[^,]+/g) ?? [];
  assert.deepEqual(refused.map((file) => file.slice(file.indexOf("src/swarm"))).sort(), upward.sort());
});

test("the linter lets only the console command import the console's server", () => {
  const text = 'export { a } from "../console-server/a.ts";\n';
  const { stdout } = lint({ "src/cli/console.ts": text, "src/cli/service.ts": text });
  assert.deepEqual(stdout.match(/(?<=noRestrictedImports,file=[^,]*src\/cli\/)[^,]+/g), ["service.ts"]);
});

test("the linter keeps file calls by name out of the modules that handle untrusted trees", () => {
  const patterns = overrides.flatMap((override) => ("plugins" in override ? override.includes : []));
  assert.deepEqual(
    patterns.filter((pattern) => globSync(pattern, { cwd: root }).length === 0),
    [],
  );
  const { status, stdout } = lint({
    "src/runtime/rootfs.ts": 'import { open } from "node:fs/promises";\nawait open("x");\n',
  });
  assert.match(stdout, /handles untrusted trees/);
  assert.equal(status, 1);
});
