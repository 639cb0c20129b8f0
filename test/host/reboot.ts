/** `skein hosts reboot` on systemd machines with autolock, and a context whose host is down. The tests build on each other. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test } from "node:test";
import { bundles } from "../../packaging/tree.ts";
import { boxImage, type Machine, openSite } from "../support/machine.ts";
import { packageOf, version } from "../support/package.ts";
import { Workstation } from "../support/rented/servers.ts";
import { despiteErrors, eventually, hold } from "../support/wait.ts";

const SKEIN = "DOCKER_CONTEXT=prod skein";
const CREATE = "docker service create --quiet --no-resolve-image";
/** It takes its time to stop, and notes when it has. */
const DATABASE = `trap "sleep 3; echo stopped >>/data/log; exit" INT; echo started >>/data/log; while sleep 1; do :; done`;

const site = await openSite("10.63.44.0/24");
after(() => site[Symbol.asyncDispose]());
site.connect();
const laptop = await Workstation.boot(site);
await laptop.machine.run("mkdir /srv/packages && ln -s /opt/skein/bin/skein /usr/local/bin");
laptop.machine.copy(packageOf(version), "srv/packages");
bundles(join(laptop.machine.root, "opt/skein"));
const servers = [await laptop.rent("one"), await laptop.rent("two"), await laptop.rent("three")] as const;
const [first, second, third] = servers;
await laptop.run("skein hosts add --yes --context-name prod --package /srv/packages admin@one admin@two admin@three");
await first.run(`${boxImage}
  docker swarm update --autolock
  ${CREATE} --name web --replicas 2 -p 80:80 --init box:1 sh -c 'echo up >/index.html; exec httpd -f -h /'
  ${CREATE} --name db --mount src=data,dst=/data --constraint node.hostname==two box:1 sh -c '${DATABASE}'
  ${CREATE} --name once --restart-condition none --init box:1 sleep 9999`);

const bootIds = () => Promise.all(servers.map((server) => server.run("cat /proc/sys/kernel/random/boot_id")));
const nodes = (server: Machine = first) =>
  server.run("docker node inspect -f '{{.Status.State}} {{.Spec.Availability}} {{.Spec.Labels}}' $(docker node ls -q)");

test("all hosts reboot, the leader last, and no request through another host fails", async () => {
  const before = await bootIds();
  const leader = (await first.run("docker node ls --format '{{.Hostname}} {{.ManagerStatus}}'")).match(
    /(\w+) Leader/,
  )?.[1];
  const log = () => laptop.machine.read("home/anna/log");
  const failures: string[] = [];
  let requests = 0;
  let isOver = false;
  laptop.write("log", "");
  const visitors = servers.map(async ({ name, address }) => {
    const isAway = () => log().includes(`${name}: rebooting`) && !log().includes(`${name}: the services are healthy`);
    while (!isOver) {
      await hold("the pace of a visitor", 100);
      if (isAway()) continue;
      requests++;
      const options = { signal: AbortSignal.timeout(10_000), headers: { connection: "close" } };
      const body = await fetch(`http://${address}/`, options).then((response) => response.text(), String);
      if (body !== "up\n" && !isAway()) failures.push(`${name}: ${body}, after ${log().trim().split("\n").at(-1)}`);
    }
  });
  const { code } = await laptop.attempt(`${SKEIN} hosts reboot --yes >log 2>&1`).finally(() => (isOver = true));
  await Promise.all(visitors);
  console.log(log(), requests, "requests");
  assert.deepEqual([code, failures], [0, []]);
  assert.ok(requests > 100);
  assert.match(log(), /^two +admin@two +manager +db\b/m);
  assert.equal(log().match(/\w+(?=: rebooting)/g)?.[2], leader);
  for (const id of await bootIds()) assert.ok(!before.includes(id));
  assert.equal(await first.run("docker exec db.1 cat /data/log"), "started\nstopped\nstarted");
  assert.equal(
    await first.run("docker service ls --format '{{.Name}} {{.Replicas}}' | xargs"),
    "db 1/1 once 1/1 web 2/2",
  );
  assert.equal(await nodes(), Array(3).fill("ready active map[]").join("\n"));
});

test("a host whose daemon has stopped is not lost", async () => {
  await third.run("systemctl stop skeind");
  await eventually("three is down", async () => /down/.test(await nodes()));
  const { code, output } = await laptop.attempt(`${SKEIN} hosts remove three --lost --yes`);
  assert.match(output, /three responds at admin@three/);
  assert.equal(code, 1);
  assert.match((await laptop.attempt(`${SKEIN} hosts reboot --yes`)).output, /three is not Re/);
  await third.run(
    `systemctl start skeind && echo ${await first.run("docker swarm unlock-key -q")} | docker swarm unlock`,
  );
  await eventually("three is back", async () => !/Down|Unreachable/.test(await first.run("docker node ls")));
});

test("it stops at the first host that does not return, which is left active", async () => {
  const [, before] = await bootIds();
  const leader = /\bone .*Leader/.test(await first.run("docker node ls"));
  first.returnsFromReboot = false;
  const others = leader ? "" : "admin@two";
  const { code, output } = await laptop.attempt(`${SKEIN} hosts reboot --yes --timeout 40s admin@one ${others}`);
  assert.match(output, /gave up on the reboot of one.*stopped at one.*run: skein hosts reboot admin@one/s);
  assert.equal(code, 1);
  assert.equal(await second.run("cat /proc/sys/kernel/random/boot_id"), before);
  assert.match(await nodes(second), /^down active map\[\]$/m);
});

test("another login stands in for the context's host, until the removal repoints the context", async () => {
  assert.match(await laptop.run(`${SKEIN} service ls`), /using ssh:\/\/admin@\w+ instead.*db\.1/s);
  assert.equal((await laptop.attempt("skein -H ssh://admin@one service ls")).code, 1);
  await laptop.run(`${SKEIN} hosts remove one --lost --yes`);
  const names = () => laptop.run("docker -c prod node ls --format '{{.Hostname}}' | xargs");
  assert.equal(await eventually("the context works", despiteErrors(names)), "three two");
});
