/** The manual's example stack, unchanged, with conda-forge's Traefik. It needs micromamba, and a network the first time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runCommand } from "../../../src/lab/process.ts";
import { serveNames, startPebble } from "../../support/https/authority.ts";
import { Visitor } from "../../support/https/client.ts";
import { traefikProgram, whyNoTraefik } from "../../support/traefik.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

test("Traefik serves each domain with a certificate from the CA, through every node", {
  skip: whyNoTraefik(),
}, async () => {
  const traefik = traefikProgram();
  const lab = await useLab();
  await lab.swarm();
  const id = await lab.ok("manager", "create", "--entrypoint", "/traefik", "nginx");
  await lab.ok("manager", "cp", traefik, `${id}:/traefik`);
  const addresses = [lab.host("worker-1").address];
  await using _names = await serveNames(
    lab,
    new Map(["shop", "blog"].map((name) => [`${name}.example.com`, addresses])),
  );
  using pebble = await startPebble(lab, 14_000);
  await lab.ok("manager", "cp", pebble.caFile, `${id}:/ca.pem`);
  await lab.ok("manager", "commit", "--change", "ENV LEGO_CA_CERTIFICATES=/ca.pem", id, "traefik:v3");
  const variables = [
    `DOCKER_HOST=unix://${lab.host("manager").socket}`,
    "ACME_EMAIL=ops@example.com",
    `ACME_DIRECTORY=${pebble.directory}`,
  ];
  const deploy = ["docker", "stack", "deploy", "--compose-file", "docs/examples/traefik.yml", "site"];
  const { code, stderr } = await runCommand(["env", ...variables, ...deploy]);
  assert.equal(code, 0, stderr);
  const visitor = new Visitor(lab, pebble.root);
  const get = (node: string, domain: string, options = {}) =>
    visitor.fetch(node, domain, options).then(({ status, body }) => `${status} ${body}`);

  for (const { address, name: node } of lab.lab.spec.hosts) {
    assert.match((await runCommand(["ip", "route", "get", address])).stdout, new RegExp(`dev ${lab.lab.spec.bridge} `));
    for (const name of ["shop", "blog"]) {
      const task = await eventually(
        `${name} responds through ${address}`,
        async () => /^200 .*Hello from (\w+)/.exec(await get(node, `${name}.example.com`).catch(String))?.[1],
      );
      const owners = lab.lab.spec.hosts.map((host) => lab.try(host.name, "inspect", "--format", "{{.Name}}", task));
      assert.match((await Promise.all(owners)).map(({ stdout }) => stdout).join(""), new RegExp(`/site_${name}\\.`));
    }
    assert.match(await get(node, "other.example.com", { rejectUnauthorized: false }), /^404 /);
  }
});
