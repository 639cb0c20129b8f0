/** The Grafana dashboard uses only fields and values that Grafana knows, including panel options. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import * as z from "zod";

const root = join(import.meta.dirname, "../../../..");
const file = z.looseObject({ panels: z.array(z.looseObject({ type: z.enum(["stat", "timeseries"]) })) });

/** Type-checks this JSON and returns the compiler's errors. An object literal may not have excess properties. */
function complaints(json: string): string {
  const { panels, ...head } = file.parse(JSON.parse(json));
  const dir = mkdtempSync(join(tmpdir(), "dashboard-"));
  try {
    const source = [
      `import type { Head, Panels } from ${JSON.stringify(join(import.meta.dirname, "dashboard-types.ts"))};`,
      `export const head: Head = ${JSON.stringify(head)};`,
      ...panels.map((panel, at) => `export const p${at}: Panels["${panel.type}"] = ${JSON.stringify(panel)};`),
    ];
    writeFileSync(join(dir, "dashboard.mts"), source.join("\n"));
    const config = { extends: join(root, "tsconfig.json"), compilerOptions: { types: [] }, include: ["*.mts"] };
    writeFileSync(join(dir, "tsconfig.json"), JSON.stringify(config));
    const { stdout, stderr } = spawnSync(join(root, "node_modules/typescript/bin/tsc"), ["-p", dir], {
      encoding: "utf8",
    });
    return `${stdout}${stderr}`;
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

test("every field of the dashboard is one of Grafana's", () => {
  const json = readFileSync(join(root, "etc/prometheus/grafana-dashboard.json"), "utf8");
  assert.equal(complaints(json), "");
  for (const [right, wrong] of [
    ['"colorMode": "value"', '"colorMode": "valeu"'],
    ['"multi"', '"multy"'],
    ['"legendFormat"', '"legendFromat"'],
  ] as const) {
    assert.ok(json.includes(right), right);
    assert.match(complaints(json.replace(right, wrong)), /error TS/, wrong);
  }
});
