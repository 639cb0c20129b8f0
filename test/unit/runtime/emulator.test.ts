import assert from "node:assert/strict";
import { test } from "node:test";
import { missingEmulator } from "../../../src/runtime/emulator.ts";

test("a host runs programs of another architecture where an emulator is registered for it", () => {
  const arm = { os: "linux", architecture: "arm64", variant: "" };
  const entry = (machine: string, state = "enabled") =>
    `${state}\ninterpreter /usr/bin/qemu\nflags: OCF\noffset 0\nmagic 7f454c460201010000000000000000000200${machine}\nmask ff`;
  const other = process.arch === "arm64" ? { ...arm, architecture: "s390x" } : arm;
  const machine = process.arch === "arm64" ? "0016" : "b700";
  assert.match(missingEmulator(other, []) ?? "", /cannot run programs for linux\/(?:arm64|s390x): no emulator/);
  assert.equal(missingEmulator(other, [entry("2800"), entry(machine)]), undefined);
  assert.notEqual(missingEmulator(other, [entry(machine, "disabled")]), undefined);
});
