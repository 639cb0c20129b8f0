import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { frames } from "../../../src/api/http/stdcopy.ts";
import { TaskOutput } from "../../../src/cli/task-output.ts";
import { eventually } from "../../support/wait.ts";

test("a task's lines are printed once each, also those that the followed stream had not delivered", async () => {
  const lines = ["same\n", "same\n", "same\n", "long ", "line\n"].map((text) => ({
    stream: "stdout" as const,
    data: Buffer.from(`2027-01-01T00:00:00.000000000Z ${text}`),
  }));
  await using engine = createServer(({ url }, response) => {
    response.setHeader("content-type", "application/vnd.docker.multiplexed-stream");
    if (url?.endsWith("follow=1")) response.write(frames(lines.slice(0, 2)));
    else response.end(frames(lines));
  });
  await once(engine.listen(0, "127.0.0.1"), "listening");
  const { port } = engine.address() as AddressInfo;
  const printed: string[] = [];
  const stream = { write: (text: string) => printed.push(text) };
  const output = new TaskOutput(
    { kind: "tcp", host: "127.0.0.1", port, certs: undefined },
    { stdout: stream, stderr: stream },
  );
  output.follow(["t"]);
  await eventually("lines are streamed", () => printed.length === 2);
  await output.finish();
  assert.equal(printed.join(""), "same\nsame\nsame\nlong line\n");
});
