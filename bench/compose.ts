/** `skein deploy` of an unchanged project with three services, beside `docker compose up --detach` on Docker. */
import { LabProject } from "../test/support/compose-project.ts";
import { TestLab } from "../test/support/lab.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const ROUNDS = 7;

await using lab = await TestLab.up("compose", "10.44.3.0/24", { names: ["manager", "docker"], dockerd: ["docker"] });
await lab.ok("manager", "swarm", "init", "--advertise-addr", lab.host("manager").address);
const service = { image: "alpine", init: true, restart: "always", command: "sleep 100000" };
const services = {
  web: { ...service, depends_on: ["db"] },
  worker: service,
  db: { ...service, volumes: ["data:/data"] },
};
await using project = await LabProject.create(lab, "app", { "compose.yaml": { services, volumes: { data: {} } } });
const deploy = () => timed(() => project.shell("skein deploy --yes"));
const up = () => timed(() => project.shell(`docker --host=unix://${lab.host("docker").socket} compose up --detach`));

await deploy();
await up();
row("unchanged Compose project", "ms", ...(await inTurns(ROUNDS, deploy, up)), "≤ 2");
