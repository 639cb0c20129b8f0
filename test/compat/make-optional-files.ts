/**
 * `bin/node test/compat/make-optional-files.ts NAME` writes fixtures/NAME.tar.gz with the files that only some hosts have:
 * a takeover's, the flow log and the learned addresses. They expire or refer to Docker's files, so no daemon can start on
 * them later; optional-files.test.ts opens them with the product's readers. Never replace one.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { decode, encode } from "dns-packet";
import { journalPath } from "../../src/takeover/journal.ts";
import { BOX, dockerHost, dockerVariants, Workloads } from "../interop/support/takeover-host.ts";
import { convert } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";
import { FIXTURES, must } from "./fixture.ts";

const [name] = process.argv.slice(2);
const archive = join(FIXTURES, `${name}.tar.gz`);
if (!name?.startsWith("optional-files-") || existsSync(archive))
  throw new Error("usage: make-optional-files.ts optional-files-N, with a name that no fixture has");

await using lab = await dockerHost("drfo", "10.216.1.0/24", dockerVariants[1] as never);
const { gateway } = lab.lab.spec;
await using names = createSocket("udp4", (message, from) => {
  const { id, questions = [] } = decode(message);
  const answers = questions.flatMap(({ type, name }) =>
    type === "A" ? { type, name, ttl: 60, data: "192.0.2.7" } : [],
  );
  names.send(encode({ type: "response", id, questions, answers }), from.port, from.address);
});
await once(names.bind(53, gateway), "listening");

const host = new Workloads(lab, "host");
await host.createWeb();
await lab.swarm();
await convert(lab, "host", "run");
await host.docker("network create -d overlay --label skein.flows=true net");
const create = "service create --quiet --no-resolve-image --network net --stop-signal KILL";
await host.docker(`${create} --name api ${BOX}`, "httpd -f -p 80 -h /etc");
await host.docker(
  `${create} --name client --dns ${gateway} --label skein.policy.443.to=api.example.com ${BOX}`,
  "while :; do nslookup api.example.com; wget -qO /dev/null api/passwd; sleep 1; done",
);

const { stateDir } = lab.host("host");
const flows = join(stateDir, "flows");
await eventually("an address is learned", () => existsSync(join(stateDir, "network/learned-addresses.json")));
await eventually(
  "a flow is stored",
  () =>
    existsSync(flows) &&
    readdirSync(flows).some((day) => day.endsWith(".json") && readFileSync(join(flows, day), "utf8").includes('"api"')),
);
// The lab's dockerd has the environment and the paths of the machine that runs this.
const journal = JSON.parse(readFileSync(journalPath(stateDir), "utf8"));
journal.docker.env = ["LANG=C.UTF-8"];
journal.docker.command[0] = "/usr/sbin/dockerd";
writeFileSync(journalPath(stateDir), JSON.stringify(journal));
const files = ["flows", "network/learned-addresses.json", "takeover"];
await must(["tar", "--numeric-owner", "--exclude=*.tmp", "-C", stateDir, "-czf", archive, ...files]);
console.log(archive);
