import assert from "node:assert/strict";
import { test } from "node:test";
import { applyChanges } from "../../../../src/builder/plan/changes.ts";

test("the --change instructions of an import", () => {
  const made = applyChanges({}, [
    'CMD ["a","b"]',
    'ENV X=1 Y="two words"',
    "EXPOSE 80 53/udp",
    "ENTRYPOINT run it",
    "LABEL k v w",
  ]);
  assert.deepEqual(made, {
    Cmd: ["a", "b"],
    Env: ["X=1", "Y=two words"],
    ExposedPorts: { "80/tcp": {}, "53/udp": {} },
    Entrypoint: ["/bin/sh", "-c", "run it"],
    Labels: { k: "v w" },
  });
  const later = applyChanges({ Env: ["PATH=/old", "A=1", "PATH=/bin"], WorkingDir: "/srv" }, [
    "ENV PATH=/opt:$PATH",
    "WORKDIR app",
    "EXPOSE 80-81",
  ]);
  assert.deepEqual(later, {
    Env: ["PATH=/opt:/bin", "A=1"],
    WorkingDir: "/srv/app",
    ExposedPorts: { "80/tcp": {}, "81/tcp": {} },
  });
  const usual = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
  assert.deepEqual(applyChanges({}, [`ENV ${usual}`]), { Env: [usual] });
  const served = { Entrypoint: ["init"], Cmd: ["serve"] };
  assert.deepEqual(applyChanges(served, ["ENTRYPOINT []"]), { Entrypoint: null, Cmd: ["serve"] });
  assert.deepEqual(applyChanges(served, ['ENTRYPOINT ["sh"]']), { Entrypoint: ["sh"] });
  assert.throws(() => applyChanges({}, ["RUN x"]), /run is not a valid change command/);
});
