/** A generated year of ticks. Its nodes have no sessions, whose heartbeats would take hours to simulate. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { seedRange } from "../support/long-form.ts";
import { random } from "../support/random.ts";
import { swarmOf } from "../unit/swarm/support/changes.ts";
import { calendars, DAY, HOUR, MINUTE, ticksOf } from "./schedules/calendars.ts";
import { ticksRunOnce } from "./schedules/invariant.ts";

const spec = {
  mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } },
  task: { runtime: { case: "container", value: { image: "busybox" } }, restart: { condition: 1, maxAttempts: 1n } },
};

for (const seed of seedRange(1, 20)) {
  test(`in a year of elections, outages, clock jumps and deploys, no tick runs twice or is lost (seed ${seed})`, async (t) => {
    const below = random(seed);
    const world = await swarmOf(t, ["n1"]);
    const { clock } = world;
    const jobs = [];
    for (const [at, calendar] of calendars.entries()) {
      const service = await world.deploy(`job${at}`, 1, spec, { "skein.schedule": calendar.label });
      jobs.push({ service, ...ticksRunOnce(world, service.id, calendar) });
    }
    const services = jobs.map(({ service }) => service);
    const someTime = () => below([3 * MINUTE, 2 * HOUR, 2 * HOUR, 3 * DAY][below(4)] ?? 0);
    async function deploy() {
      for (const service of services) {
        const isRollback = below(4) === 0 && world.control.service(service.id)?.previousSpec !== undefined;
        await world.update(service, ({ task }) => task && task.forceUpdate++, isRollback);
      }
    }
    function outage() {
      clock.stall(someTime());
      world.elect();
    }
    const jumps = [
      () => clock.set(someTime()),
      () => clock.set(-someTime()),
      () => clock.set(clock.steady() - clock.now()),
    ];
    const disturbances = [deploy, deploy, world.elect, world.elect, outage, ...jumps];

    const start = clock.now();
    while (clock.now() < start + 366 * DAY) {
      const from = clock.now();
      const next = Math.min(...calendars.flatMap((calendar) => ticksOf(calendar, from, from + 2 * DAY)));
      // Nothing is due until then. The disturbance falls into the milliseconds around the tick.
      clock.stall(Math.max(0, next - from - 2 * MINUTE));
      await world.run(Math.max(0, next - clock.now() - 4 + below(12)));
      await disturbances[below(2 * disturbances.length)]?.();
      const until = clock.now();
      await world.run(2 * MINUTE);
      if (below(4) === 0) await deploy();
      // Some runs need their retry, and some last beyond the next tick.
      for (const code of below(12) === 0 ? [] : [Number(below(4) === 0), below(2)]) {
        for (const { id } of services.flatMap((service) => world.running(service.id))) world.exit(id, code);
        await world.run(10_000);
      }
      for (const job of jobs) job.check(Math.max(start, from - 3 * MINUTE), until);
    }
    for (const { ran, reported, service, check } of jobs) {
      check(start, clock.now() - 2 * MINUTE);
      t.diagnostic(`${ran.size} ticks ran, ${reported.size} were reported`);
      assert.ok(reported.size > 0 && ran.size > 2 * reported.size, `${ran.size} ran, ${reported.size} reported`);
      assert.ok(world.store.view.tasksOfService(service.id).length <= 5);
      assert.ok((world.control.service(service.id)?.jobRuns?.ticks?.taken.length ?? 0) <= 16);
    }
  });
}
