/**
 * What else people type all day, beside the real Docker Engine of this machine, each on a lab host of its own, in turns, by the
 * stock command line. Root. `bin/node bench/cli-commands.ts [containers] [files] [swarm]`, without words all of them.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { run } from "../src/lab/process.ts";
import { TestLab } from "../test/support/lab.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const TIMES = 5;
const names = ["skein", "docker"] as const;

/** Lines of the shell: what is measured, and what comes before it each time. */
type Step = readonly [name: string, line: string, before?: string];

const groups: Record<string, { readonly first: string; readonly steps: readonly Step[] }> = {
  containers: {
    first: "docker network create net; for i in $(seq 30); do docker run -d --name c$i skein/hello; done",
    steps: [
      ["ps, 30 containers", "docker ps"],
      ["ps --size", "docker ps --size"],
      ["inspect of all 30", "docker inspect $(seq -f c%g 30)"],
      ["stats --no-stream", "docker stats --no-stream"],
      ["top", "docker top c1"],
      ["info", "docker info"],
      ["system df", "docker system df"],
      ["pause, unpause", "docker pause c1; docker unpause c1"],
      ["update --memory", "docker update --memory 1g --memory-swap 1g c1"],
      ["restart", "docker restart c1"],
      ["network connect, disconnect", "docker network connect net c1; docker network disconnect net c1"],
      ["volume create, rm", "docker volume create vv; docker volume rm vv"],
      ["tag, rmi", "docker tag alpine other; docker rmi other"],
      ["30 execs at once", "seq 30 | xargs -P30 -I N docker exec cN true"],
      ["run --rm -p, 100 ports", "docker run --rm -p 9000-9099:9000-9099 alpine true"],
    ],
  },
  files: {
    first: `docker run -d --name files skein/hello; head -c 200000000 /dev/urandom >large
      for i in $(seq 100); do mkdir -p many/$i; seq 10000 | split -l 100 - many/$i/; done; docker cp many files:/`,
    steps: [
      ["cp in, 10,000 files", "docker cp many files:/", "docker exec files rm -r /many"],
      ["cp out, 10,000 files", "docker cp files:/many - | wc -c"],
      ["diff, 10,000 files", "docker diff files"],
      ["ps --size, 10,000 files", "docker ps --size -f name=files"],
      ["commit, 10,000 files", "docker commit files many", "docker exec files mktemp"],
      ["run --rm, a volume filled with 10,000 files", "docker run --rm -v /many many true"],
      ["cp in, 200 MB", "docker cp large files:/"],
      ["cp out, 200 MB", "docker cp files:/large - | wc -c"],
      ["export, 200 MB", "docker export files | wc -c"],
      ["exec, 200 MB of output", "docker exec files cat /large | wc -c"],
      ["exec, 200 MB of input", "docker exec -i files dd of=/dev/null bs=64k <large"],
      ["run --rm, 300,000 lines of output", "docker run --rm alpine seq 300000 | wc -c"],
    ],
  },
  swarm: {
    first: `docker swarm init
      for i in $(seq 30); do docker service create -d --no-resolve-image --name s$i --constraint node.id==none --replicas 10 alpine; done`,
    steps: [
      ["service ls, 30 services", "docker service ls"],
      ["service ps, 300 tasks", "docker service ps $(seq -f s%g 30)"],
      ["node ls", "docker node ls"],
      ["service update -d", "docker service update -d --no-resolve-image --label-add n=$$ s1"],
      ["secret create, rm", "echo x | docker secret create x -; docker secret rm x"],
      ["network create -d overlay, rm", "docker network create -d overlay o$$; docker network rm o$$"],
    ],
  },
};

await using lab = await TestLab.up("everyday", "10.74.3.0/24", { names, dockerd: ["docker"] });
const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));

async function shell(host: string, line: string): Promise<void> {
  const env = { ...process.env, DOCKER_HOST: `unix://${lab.host(host).socket}` };
  const command = ["env", "-C", scratch, "bash", "-eo", "pipefail", "-c", line];
  const { code, stderr } = await run(command, { env, timeoutMs: 300_000 });
  if (code !== 0) throw new Error(`${host}: ${line}: ${stderr}`);
}

try {
  const words = process.argv.slice(2);
  for (const [group, { first, steps }] of Object.entries(groups)) {
    if (words.length > 0 && !words.includes(group)) continue;
    for (const host of names) await shell(host, first);
    for (const [name, line, before] of steps) {
      const once = (host: string) => async () => {
        if (before) await shell(host, before);
        return await timed(() => shell(host, line));
      };
      row(name, "ms", ...(await inTurns(TIMES, once("skein"), once("docker"))));
    }
  }
} finally {
  rmSync(scratch, { recursive: true });
}
