/**
 * Runs periodic jobs from one timer. Waking an idle process costs more than most of its jobs, and separate timers drift
 * apart, so each would wake it.
 */

interface Job {
  readonly ms: number;
  readonly fn: () => void;
  dueAt: number;
}

export interface SharedTimerOptions {
  readonly tickMs: number;
  /** Monotonic time. */
  readonly steady: () => number;
  readonly every: (ms: number, fn: () => void) => () => void;
}

/** Returns an `every` whose jobs run at the tick nearest to their time. The timer runs only while there are jobs. */
export function sharedTimer({ tickMs, steady, every }: SharedTimerOptions): SharedTimerOptions["every"] {
  const jobs = new Set<Job>();
  let stop = () => {};
  const tick = () => {
    const now = steady();
    for (const job of jobs) {
      if (job.dueAt - now > tickMs / 2) continue;
      job.dueAt = now + job.ms;
      job.fn();
    }
  };
  return (ms, fn) => {
    const job = { ms, fn, dueAt: steady() + ms };
    if (jobs.size === 0) stop = every(tickMs, tick);
    jobs.add(job);
    return () => {
      if (jobs.delete(job) && jobs.size === 0) stop();
    };
  };
}
