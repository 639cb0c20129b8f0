/** The parts of a takeover that need no engine: copies, volume moves, firewall rules and the step runner. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { undoRules } from "../../../../src/takeover/host/docker-remains.ts";
import { copyTree, finishCopy } from "../../../../src/takeover/host/files.ts";
import { outdatedIn, straysOf, VolumeMove } from "../../../../src/takeover/host/volumes.ts";
import { inStartOrder } from "../../../../src/takeover/host/workloads.ts";
import { inspectedContainer, inspectedName, inspectedVolume } from "../../../../src/takeover/inventory.ts";
import type { Conversion } from "../../../../src/takeover/journal.ts";
import { convert, type TakeoverStep } from "../../../../src/takeover/steps.ts";

function scratch(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), "skein-takeover-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return dir;
}
const sh = (cwd: string, script: string) => execFileSync("sh", ["-ec", script], { cwd, encoding: "latin1" });

test("the second copy of a volume has every change, and leaves unchanged files alone", (t) => {
  const dir = scratch(t);
  const [from, to] = [join(dir, "from"), join(dir, "to")];
  sh(dir, "mkdir -p from/a from/b from/gone; cd from; echo 1 >a/f; echo 22 >b/f; echo x >gone/f");
  sh(from, "for name in same edited becomes-dir linked; do echo old >$name; done; echo raw >\"$(printf 'n\\377')\"");
  copyTree(from, to);
  // Files of the first copy are hard-linked here, so a file that is copied again has one link.
  sh(dir, "ln to/same marker; sleep 0.05");
  const since = Date.now() - 20;
  sh(
    from,
    "cp -p edited ../time; echo new >edited; touch -r ../time edited; rm -r gone becomes-dir; mkdir becomes-dir",
  );
  sh(from, "mv a c; mv b a; mv c b; ln linked second; ln -s nowhere dangling; chmod 700 a");
  finishCopy(from, to, since);
  const listing = "find . -printf '%p %y %m %T@ %l\\n' | sort; find . -type f | sort | xargs cat; stat -c %h linked";
  assert.equal(sh(to, listing), sh(from, listing));
  assert.equal(sh(to, "stat -c %h same"), "2\n");
});

test("a volume's move can be repeated and undone, and never replaces files", (t) => {
  const dir = scratch(t);
  const [docker, skein] = [
    { name: "Docker", root: join(dir, "d") },
    { name: "Skein", root: join(dir, "s") },
  ] as const;
  sh(
    dir,
    "mkdir -p d/volumes/db/_data s/volumes/db/_data; echo rows >d/volumes/db/_data/f; echo own >s/volumes/db/_data/g",
  );
  const volume = inspectedVolume({ Name: "db" }, "");
  const volumes = new VolumeMove(docker, skein, "now");
  assert.throws(() => volumes.move(volume), /_data exists already/);
  rmSync(join(dir, "s/volumes/db/_data/g"));
  for (const _ of [1, 2]) volumes.move(volume);
  assert.equal(sh(dir, "find . -type f"), "./s/volumes/db/_data/f\n");
  assert.equal(existsSync(join(dir, "d/volumes/db")), false);
  for (const _ of [1, 2]) {
    volumes.undo(volume);
    volumes.restore("db");
  }
  assert.equal(sh(dir, "find . -type f"), "./d/volumes/db/_data/f\n");
});

for (const isCopy of [false, true]) {
  test(`files beside a volume's data and beside the volumes are ${isCopy ? "copied" : "moved"} too, and return`, (t) => {
    const dir = scratch(t);
    const [docker, skein] = [
      { name: "Docker", root: join(dir, "d") },
      { name: "Skein", root: join(dir, "s") },
    ] as const;
    sh(dir, "mkdir -p d/volumes/db/dumps d/volumes/mysql s; cd d/volumes; ln -s /disk db/_data");
    sh(dir, "cd d/volumes; touch metadata.db notes db/opts.json db/dumps/1 mysql/rows");
    const files = (root: string) => sh(join(dir, root), "find volumes ! -type d | sort").trim().split("\n");
    const original = files("d");
    const [volume, strays] = [inspectedVolume({ Name: "db" }, ""), straysOf(docker).sort()];
    assert.deepEqual(strays, ["mysql", "notes"]);
    // Docker creates the directory of a volume that returns.
    sh(dir, "mkdir -p s/volumes/db/_data");
    const volumes = Object.assign(new VolumeMove(docker, skein, "now"), { isCopy });
    for (const _ of [1, 2]) {
      volumes.move(volume);
      for (const name of strays) volumes.moveStray(name);
    }
    assert.deepEqual(
      files("s"),
      original.filter((path) => !/metadata|opts/.test(path)),
    );
    assert.deepEqual(files("d"), ["volumes/metadata.db"]);
    const kept = join(dir, "d/skein-takeover/now/volumes");
    assert.deepEqual(
      outdatedIn(kept)
        .map((path) => path.slice(kept.length))
        .sort(),
      isCopy ? ["/.skein-copied", "/db"] : ["/db"],
    );
    for (const _ of [1, 2]) {
      volumes.undo(volume);
      volumes.restore("db");
      for (const name of strays) volumes.undoStray(name);
    }
    assert.deepEqual([files("d"), files("s")], [original, [""]]);
  });
}

test("files that a mounted volume had covered are not outdated", (t) => {
  const dir = scratch(t);
  sh(dir, "mkdir -p nfs/_data; touch nfs/_data/written-before-the-mount nfs/volume.json");
  assert.deepEqual(outdatedIn(dir), [join(dir, "nfs/volume.json")]);
});

test("Docker's firewall rules are removed, and the user's stay", () => {
  const dockers = [
    "FORWARD -j DOCKER-ISOLATION-STAGE-1",
    "FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "FORWARD -i docker0 ! -o docker0 -j ACCEPT",
    'INPUT -p udp -m udp --dport 4789 -m u32 --u32 "0x0>>0x16&0x3c@0xc&0xffffff00=0x100100" -j DROP',
    "OUTPUT -p udp -m udp --dport 4789 -m owner --socket-exists -m mark --mark 0xd0c4e3 -j MARK --set-xmark 0x0/0xffffffff",
  ];
  const users = [
    "FORWARD -j DOCKER-USER",
    "FORWARD -i virbr0 ! -o virbr0 -j ACCEPT",
    "INPUT -i docker0 -j ACCEPT",
    "DOCKER-USER -s 192.0.2.1/32 -j DROP",
  ];
  const chains = ["FORWARD", "DOCKER-ISOLATION-STAGE-1", "DOCKER-USER"].map((name) => `:${name} - [0:0]`);
  const rules = [...dockers, ...users, "DOCKER-ISOLATION-STAGE-1 -j RETURN"].map((rule) => `-A ${rule}`);
  const saved = ["*raw", "COMMIT", "*filter", ...chains, ...rules, "COMMIT", ""].join("\n");
  assert.deepEqual(undoRules(saved, ["docker0"]).split("\n"), [
    "*filter",
    ...dockers.map((rule) => `-D ${rule}`),
    ...["-F DOCKER-ISOLATION-STAGE-1", "-X DOCKER-ISOLATION-STAGE-1", "COMMIT", ""],
  ]);
});

test("containers start after those they need, fixed addresses first and dynamic ones in order", () => {
  const container = (Name: string, endpoint: object, NetworkMode = "") => {
    const document = {
      Id: `id${Name}`,
      Name,
      HostConfig: { NetworkMode },
      NetworkSettings: { Networks: { endpoint } },
    };
    const before = inspectedContainer(document, "");
    return { before, stopped: before, layer: "", logs: "", vanished: false, newId: "" };
  };
  const containers = [
    container("ten", { IPAddress: "172.17.0.10" }),
    container("fixed", { IPAddress: "172.17.0.50", IPAMConfig: { IPv4Address: "172.17.0.50" } }),
    container("nine", { IPAddress: "172.17.0.9" }),
    container("sidecar", {}, "container:idten"),
  ];
  assert.deepEqual(
    inStartOrder(containers).map(({ before }) => inspectedName(before)),
    ["fixed", "nine", "ten", "sidecar"],
  );
});

test("a failed step is undone, unless the new engine may have run", async () => {
  const attempt = async (failing: string, state: Partial<Conversion>) => {
    const ran: string[] = [];
    const step = (name: string, commits = false): TakeoverStep => ({
      name,
      commits,
      title: name,
      run() {
        ran.push(name);
        if (name === failing) throw new Error("broken");
      },
    });
    const conversion = { done: [] as string[], committed: false, ...state } as Conversion;
    const plan = { steps: [step("move"), step("start", true), step("join")], undo: () => [step("undo")], undone() {} };
    await assert.rejects(convert({ conversion, out: { say() {}, problem() {} }, save() {} }, plan, "run"), /broken/);
    return ran.join();
  };
  assert.equal(await attempt("move", {}), "move,undo");
  assert.equal(await attempt("start", {}), "move,start,undo");
  assert.equal(await attempt("start", { done: ["move"], committed: true }), "start");
  assert.equal(await attempt("join", {}), "move,start,join");
});
