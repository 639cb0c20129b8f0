/** Cleans up when a signal ends the command. */

const endingSignals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** Disposes `resource` before a signal ends this process, until the result is disposed. */
export function cleanUpOnSignal(resource: Disposable): Disposable & { except(signal: NodeJS.Signals): void } {
  const stop = () => {
    for (const signal of endingSignals) process.off(signal, onSignal);
  };
  const onSignal = (signal: NodeJS.Signals) => {
    stop();
    resource[Symbol.dispose]();
    process.kill(process.pid, signal);
  };
  for (const signal of endingSignals) process.on(signal, onSignal);
  return { [Symbol.dispose]: stop, except: (signal) => void process.off(signal, onSignal) };
}
