/**
 * Files shipped with the program: the systemd unit, and the list of dependencies, which must match the installed
 * packages.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { components } from "../../../packaging/components.ts";
import { fileURLToPath } from "node:url";
import { withoutRoot } from "../../support/privileges.ts";

const root = fileURLToPath(new URL("../../..", import.meta.url));
const analyze = spawnSync("systemd-analyze", ["--version"]).status === 0;
// systemd-analyze creates /run/systemd if it is missing.
const skip = analyze ? !existsSync("/run/systemd") && withoutRoot : "there is no systemd-analyze on this machine";

test("the systemd unit is valid", { skip }, () => {
  const dir = mkdtempSync(join(tmpdir(), "skein-unit-"));
  try {
    const unit = readFileSync(join(root, "etc/skeind.service"), "utf8");
    assert.match(unit, /^KillMode=process$/m, "containers outlive the daemon");
    assert.match(unit, /^Delegate=yes$/m);
    const here = unit.replace("ExecStart=skeind", `ExecStart=${root}bin/skeind`);
    assert.notEqual(here, unit);
    const path = join(dir, "skeind.service");
    writeFileSync(path, here);
    const { status, stdout, stderr } = spawnSync("systemd-analyze", ["verify", "--man=no", path], { encoding: "utf8" });
    // It may also report problems in other units on this machine.
    const ours = `${stdout}${stderr}`.split("\n").filter((line) => line.includes("skeind"));
    assert.deepEqual(ours, []);
    assert.ok(status !== null);
    writeFileSync(path, here.replace("KillMode=process", "KillMode=nonsense"));
    const bad = spawnSync("systemd-analyze", ["verify", "--man=no", path], { encoding: "utf8" });
    assert.match(`${bad.stdout}${bad.stderr}`, /skeind\.service.*nonsense/, "the check can fail");
  } finally {
    rmSync(dir, { recursive: true });
  }
});

test("the unit's watchdog kills only the daemon, after five minutes and without a core dump", () => {
  const unit = readFileSync(join(root, "etc/skeind.service"), "utf8").split("\n");
  for (const line of ["WatchdogSec=5min", "WatchdogSignal=SIGKILL", "KillMode=process", "Restart=always"]) {
    assert.ok(unit.includes(line), line);
  }
});

test("docs/internals/dependencies.md names each package that is installed, with its version, and no other", () => {
  const text = readFileSync(join(root, "docs/internals/dependencies.md"), "utf8");
  const cells = text
    .split("\n")
    .flatMap((line) => (/^\| `/.test(line) ? [line.split("|").map((cell) => cell.trim())] : []));
  const documented = cells.flatMap(([, names = "", versions = ""]) =>
    [...names.matchAll(/`([^`]+)`/g)].map(([, name], at, all): [string, string] => {
      const each = versions.split(", ");
      return [name ?? "", (each.length === all.length ? each[at] : each[0]) ?? ""];
    }),
  );
  const manifest: Record<string, Record<string, string>> = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const npm = { ...manifest.dependencies, ...manifest.optionalDependencies, ...manifest.devDependencies };
  const setup = readFileSync(join(root, "bin/setup"), "utf8");
  const debian = [...setup.matchAll(/\b(?:packages|unpacked)="([^"]*)"/g)].flatMap(([, names = ""]) =>
    names.split(" "),
  );
  const wanted = [...Object.keys(npm), ...Object.keys(components), ...debian.filter((name) => /^\w/.test(name))];
  assert.deepEqual([...new Set(documented.map(([name]) => name))].sort(), [...new Set(wanted)].sort());
  for (const [name, version] of documented) if (name in npm) assert.equal(version, npm[name], name);
});
