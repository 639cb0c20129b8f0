/**
 * The console in a real browser, against the goals of its design: `bin/node bench/console.ts` makes a lab of its own. With the
 * socket of a manager that is there already, such as /run/skein/lab/manager/docker.sock, it measures beside that one; what
 * follows names the parts that are wanted, all of them else:
 *
 *  - bytes: what the first page loads, and a terminal on top
 *  - start: from the command to its link, from the link to a list that can be used
 *  - news: from the end of a container's process to the managers' stream, and to the page that shows it
 *  - idle: processor time while nothing happens; questions while nobody looks
 *  - cut: ten seconds without a connection
 *  - logs: 5,000 lines a second, for --minutes 2
 *  - leader: the swarm's leader is killed; in a lab of its own only
 *  - frames: 1,000 nodes that change, drawn and scrolled
 *  - swarm: a manager with --nodes 1000 and 30 tasks on each
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { run } from "../src/lab/process.ts";
import { TestLab } from "../test/support/lab.ts";
import { cut, leader } from "./console/reconnect.ts";
import { frames } from "./console/frames.ts";
import { idle, news, starts } from "./console/lab.ts";
import { logs } from "./console/logs.ts";
import { kB, root, say } from "./console/measure.ts";
import { thousand } from "./console/large-swarm.ts";

const all = ["bytes", "start", "news", "idle", "cut", "logs", "leader", "frames", "swarm"] as const;
type Part = (typeof all)[number];
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { minutes: { type: "string", default: "2" }, nodes: { type: "string", default: "1000" } },
});
const given = positionals.find((word) => word.includes("/"));
const parts = positionals.filter((word) => word !== given);
const unknown = parts.find((part) => !all.some((one) => one === part));
if (unknown !== undefined) {
  console.error(`no part ${unknown}: there are ${all.join(", ")}`);
  process.exit(2);
}
const isAsked = (...some: readonly Part[]) => parts.length === 0 || some.some((part) => parts.includes(part));

// Page and command as people have them: the sources themselves take twice as long to start.
const built = await run([join(root, "bin/build")]);
if (built.code !== 0) throw new Error(built.stderr);

const size = (...names: string[]) =>
  names.reduce((sum, name) => sum + readFileSync(join(root, "dist/console", name)).length, 0);
if (isAsked("bytes")) {
  say("first page: code, as it is sent", kB(size("index.html", "page.js.br", "page.css.br")));
  say("with the first terminal", `${kB(size("terminal.html", "terminal.js.br", "terminal.css.br"))} more`);
}
if (isAsked("start", "news", "idle", "cut", "logs", "leader")) await besideLab();
if (isAsked("frames")) await frames();
if (isAsked("swarm")) await thousand(Number(values.nodes));
// Chromium's driver would wait for what it has lost.
process.exit(0);

async function besideLab(): Promise<void> {
  await using lab = given === undefined ? await TestLab.up("console", "10.83.0.0/24", { hosts: 3 }) : undefined;
  await lab?.swarm();
  const socket = given ?? lab?.host("manager").socket ?? "";
  const docker = (...words: string[]) => run(["docker", "--host", `unix://${socket}`, ...words]);
  const isNew = (await docker("service", "inspect", "bench-web")).code !== 0;
  const make = (name: string, ...rest: string[]) =>
    docker("service", "create", "--quiet", "--no-resolve-image", "--name", name, ...rest);
  if (isNew) await make("bench-web", "--replicas", "10", "skein/hello");
  try {
    if (isAsked("start")) await starts(socket);
    if (isAsked("news")) await news(socket);
    if (isAsked("idle")) await idle(socket);
    if (isAsked("cut")) await cut(socket, "bench-web");
    if (isAsked("logs")) {
      const write = 'for (i = 0; i < 500; i++) print "GET /orders/" n++ " HTTP/1.1 200 12ms"; fflush()';
      await make("bench-logs", "skein/box", "awk", `BEGIN { while (1) { ${write}; system("sleep 0.095") } }`);
      await logs(socket, "bench-logs", Number(values.minutes) * 60);
      await docker("service", "rm", "bench-logs");
    }
    if (isAsked("leader") && lab) await leader(lab);
  } finally {
    if (given !== undefined && isNew) await docker("service", "rm", "bench-web");
  }
}
