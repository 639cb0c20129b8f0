import assert from "node:assert/strict";
import { test } from "node:test";
import { mergeConfig, processEnv } from "../../../../../src/engine/containers/config/merge-config.ts";
import { containerConfig } from "../../../../../src/engine/request-schemas.ts";

const config = (fields: object) => containerConfig(fields, "");

test("entrypoint and command follow Docker's rules", () => {
  const image = { Entrypoint: ["/entry"], Cmd: ["default"] };
  const run = (fields: object) => {
    const { Entrypoint, Cmd } = mergeConfig(config(fields), image);
    return [Entrypoint, Cmd];
  };
  assert.deepEqual(run({}), [["/entry"], ["default"]]);
  assert.deepEqual(run({ Cmd: ["mine"] }), [["/entry"], ["mine"]]);
  assert.deepEqual(
    run({ Entrypoint: ["/mine"] }),
    [["/mine"], undefined],
    "the image's command is not for another entrypoint",
  );
  assert.deepEqual(run({ Entrypoint: [""], Cmd: ["x"] }), [undefined, ["x"]]);
  assert.throws(() => mergeConfig(config({}), {}), /no command specified/);
});

test("the process's environment", () => {
  assert.deepEqual(processEnv({ Env: ["A=1", "B", "HOSTNAME=own"], Tty: true }, "h"), [
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOSTNAME=own",
    "TERM=xterm",
    "A=1",
    "B",
  ]);
});
