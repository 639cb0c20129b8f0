/**
 * Timeouts for tests and test files, so that a hanging one cannot block the run. They allow for a busy machine. A
 * test's own `timeout` option takes precedence.
 */
interface Bounds {
  readonly testS: number;
  readonly fileS: number;
}

const usual: Bounds = { testS: 90, fileS: 300 };

/** Files with longer tests: many steps on one lab, or fixed timers of real peers. */
const longer: readonly (readonly [prefix: string, Bounds])[] = [
  ["test/unit/swarm/manager.", { testS: 120, fileS: 420 }],
  ["test/unit/gossip/", { testS: 240, fileS: 420 }],
  ["test/unit/network/mesh.root.", { testS: 300, fileS: 420 }],
  ["test/console/", { testS: 180, fileS: 480 }],
  ["test/compat/", { testS: 180, fileS: 480 }],
  ["test/e2e/backward-compat.", { testS: 420, fileS: 1200 }],
  ["test/e2e/", { testS: 180, fileS: 480 }],
  ["test/history/", { testS: 420, fileS: 480 }],
  ["test/interop/", { testS: 240, fileS: 540 }],
  ["test/swarm/", { testS: 180, fileS: 420 }],
  ["test/tutorials/", { testS: 180, fileS: 480 }],
];

/** The variables that enable long forms of tests, for which the timeouts are effectively lifted. */
const longForms =
  /^SKEIN_(FUZZ|PARTITIONS|GOSSIP_FUZZ|GOSSIP_SEEDS|FAULT_ROUNDS|ROTATIONS|CLOCKS|CLONES|EVERY_STEP|STATEFUL|POLICY|TAKEOVER|CLIS|HISTORY_SEEDS|HISTORY_SECONDS|CONTROL)$/;
const factor = (env: NodeJS.ProcessEnv) => (Object.keys(env).some((name) => longForms.test(name)) ? 100 : 1);

export function boundsOf(file: string, env: NodeJS.ProcessEnv = process.env): Bounds {
  const { testS, fileS } = longer.find(([prefix]) => file.startsWith(prefix))?.[1] ?? usual;
  return { testS: testS * factor(env), fileS: fileS * factor(env) };
}

/** The prefix of the stderr line with which a test process announces the start of a test. */
export const begins = "test begins: ";
