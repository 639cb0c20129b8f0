/** What a node records of its tasks and its proxy, on virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { RECORDED } from "../../../../src/diagnostics/stats/cells.ts";
import { ProxyMeter } from "../../../../src/diagnostics/stats/proxy-meter.ts";
import { readPeakMemory, readUsage } from "../../../../src/runtime/stats.ts";
import type { CgroupUsage } from "../../../../src/runtime/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { request, settle, testHost } from "../../engine/fakes.ts";

async function recordingHost() {
  const host = await testHost();
  const began = host.clock.now();
  const usages = new Map<string, CgroupUsage>();
  for (const method of ["start", "adopt"] as const) {
    const original = host.runtime[method].bind(host.runtime) as (given: unknown) => Promise<object>;
    const withUsage = async (given: string | { id: string }) =>
      Object.assign(await original(given), {
        usage: () => usages.get(typeof given === "string" ? given : given.id),
      });
    Object.assign(host.runtime, { [method]: withUsage });
  }
  return Object.assign(host, {
    usages,
    async task(service: string) {
      const config = { Labels: { "com.docker.swarm.service.name": service } };
      const { Id: id } = await host.engine.containers.create({
        ...request({ config, host: { Memory: 64 << 20 } }),
        task: { attachments: [], files: [] },
      });
      await host.engine.containers.start(id);
      return id;
    },
    async pass(seconds: number) {
      for (let left = seconds; left > 0; left--) {
        await host.clock.advance(1_000);
        await settle(2);
      }
    },
    async cell(name: string) {
      const bounds = [began - 86_400_000, began + 86_400_000];
      const { services } = await host.diagnostics.stats.read({ name, bounds, isLive: false });
      return services.find((service) => service.name === name)?.cells[0];
    },
  });
}

test("a service's tasks add up, also those that end between two samples, and a restart counts nothing twice", async () => {
  await using host = await recordingHost();
  const lasting = await host.task("web");
  host.usages.set(lasting, { cpuNs: 5e9, throttledNs: 1e9, memory: 100 });
  await host.pass(21);
  const brief = await host.task("web");
  host.usages.set(brief, { cpuNs: 1e9, throttledNs: 0, memory: 50 });
  await host.pass(2);
  host.usages.set(brief, { cpuNs: 2e9, throttledNs: 0, memory: 0 });
  await host.engine.containers.kill(brief, "KILL");
  await host.pass(7);
  assert.partialDeepStrictEqual(await host.cell("web"), {
    ms: 30_000,
    cpuMs: 7_000,
    throttledMs: 1_000,
    memory: 150,
    failures: 1,
  });
  const metrics = await host.diagnostics.metrics();
  assert.match(metrics, /^skein_service_cpu_seconds_total\{service="web"\} 7$/m);
  assert.doesNotMatch(metrics, /skein_service_requests_total|recorded/);

  await host.diagnostics[Symbol.asyncDispose]();
  await host.restart();
  await host.pass(1);
  host.usages.set(lasting, { cpuNs: 6e9, throttledNs: 1e9, memory: 100 });
  await host.engine.containers.stop(lasting, { isTaskShutdown: true });
  await host.pass(10);
  assert.partialDeepStrictEqual(await host.cell("web"), { cpuMs: 8_000, failures: 1, exits: 0 });
});

test("a task that is killed for memory before any sample has reached its limit", async () => {
  await using host = await recordingHost();
  const id = await host.task("leak");
  await host.clock.advance(500);
  host.runtime.processes.get(id)?.end(137, true);
  await host.pass(10);
  assert.partialDeepStrictEqual(await host.cell("leak"), { oomKills: 1, failures: 1, memory: 64 << 20 });
});

test("kills are the kernel's count, however many events it sends, and whenever", async () => {
  await using host = await recordingHost();
  const id = await host.task("leak");
  const kernel = { kills: 0 };
  const process = Object.assign(host.runtime.processes.get(id) ?? assert.fail(), { oomKills: () => kernel.kills });
  for (let event = 0; event < 3; event++) process.killChild();
  kernel.kills = 2;
  await host.pass(21);
  assert.partialDeepStrictEqual(await host.cell("leak"), { oomKills: 2 });
});

test("a jump of the clock changes no rate", async () => {
  await using host = await recordingHost();
  await host.task("web");
  const now = host.clock.now.bind(host.clock);
  for (const jumpMs of [0, 7_200_000, -7_200_000]) {
    host.clock.now = () => now() + jumpMs;
    await host.pass(20);
  }
  assert.deepEqual([(await host.cell("web"))?.ms, (await host.cell(RECORDED))?.ms], [60_000, 60_000]);
});

test("the proxy's counters may wrap around or restart, and those from before the daemon do not count", async () => {
  let requests = 0;
  let response = "";
  const meter = new ProxyMeter(
    new VirtualClock(0),
    (_service, _stack, values) => {
      requests += values.requests ?? 0;
    },
    async () => response,
  );
  const totals = [];
  for (const [pid, counter] of [
    [7, 2 ** 32 - 5],
    [7, 2 ** 32 - 1],
    [7, 2],
    [0, 0],
    [9, 10],
  ]) {
    const entry = `0x1: key=web:80/a.example.com use=0 exp=0 shard=0 gpc0=${counter} gpc1=0 gpc2=0`;
    response = pid ? `Pid: ${pid}\n\n# table: requests, type: string\n${entry}\n` : "";
    await meter.sample([{ id: "proxy", pid: 1, isAdopted: true, isStarting: false }]);
    totals.push(requests);
  }
  assert.deepEqual(totals, [0, 4, 7, 7, 17]);
});

test("both versions of cgroups give the same usage", () => {
  const legacy = {
    "cpu/cpu.stat": "nr_periods 9\nnr_throttled 2\nthrottled_time 3000\n",
    "cpuacct/cpuacct.usage": "5000\n",
    "memory/memory.usage_in_bytes": "900\n",
    "memory/memory.max_usage_in_bytes": "1000\n",
    "memory/memory.stat": "inactive_file 1\ntotal_inactive_file 200\n",
  };
  const unified = {
    "cpu/cpu.stat": "usage_usec 5\nuser_usec 4\nthrottled_usec 3\n",
    "memory/memory.current": "900\n",
    "memory/memory.peak": "1000\n",
    "memory/memory.stat": "active_file 1\ninactive_file 200\n",
  };
  for (const files of [legacy, unified] as Record<string, string>[]) {
    const read = (controller: string, file: string) => files[`${controller}/${file}`] ?? "";
    assert.deepEqual(readUsage(read, files === unified), { cpuNs: 5_000, throttledNs: 3_000, memory: 700 });
    assert.equal(readPeakMemory(read, files === unified), 1_000);
    assert.equal(
      readUsage(() => "", files === unified),
      undefined,
    );
  }
});
