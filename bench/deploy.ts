/** `docker stack deploy` of an unchanged file with 60 services, on a manager of each engine in turn. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { TestLab } from "../test/support/lab.ts";
import { eventually } from "../test/support/wait.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const SERVICES = 60;
const ROUNDS = 11;
const engines = ["skein", "docker"];

await using lab = await TestLab.up("deploy", "10.234.13.0/24", { names: engines, dockerd: ["docker"] });
const file = join(lab.lab.spec.stateDir, "stack.yml");
const service = { image: "alpine", command: "sleep 100000", deploy: { endpoint_mode: "dnsrr" } };
const services = Object.fromEntries(Array.from({ length: SERVICES }, (_, n) => [`s${n}`, service]));
writeFileSync(file, JSON.stringify({ version: "3.9", services }));
const deploy = (engine: string) => () =>
  timed(() => lab.ok(engine, "stack", "deploy", "--resolve-image=never", "--compose-file", file, "app"));

for (const engine of engines) {
  await lab.ok(engine, "swarm", "init", "--advertise-addr", lab.host(engine).address);
  await deploy(engine)();
  await eventually("all tasks run", async () => {
    const replicas = await lab.ok(engine, "service", "ls", "--format={{.Replicas}}");
    return replicas.match(/^1\/1$/gm)?.length === SERVICES;
  });
}
row(`unchanged deploy of ${SERVICES} services`, "ms", ...(await inTurns(ROUNDS, deploy("skein"), deploy("docker"))));
