/**
 * Reports readiness, status and timeout extensions to systemd (sd_notify(3)). Does nothing unless NOTIFY_SOCKET is set.
 */
import { connectUnixDatagrams } from "../kernel/sockets/unixgram.ts";

/** Interval and length of timeout extensions. */
const EXTEND_EVERY_MS = 5_000;
const EXTEND_BY_MS = 20_000;

export interface ServiceManager {
  ready(): void;
  /** One line, shown by `systemctl status`. */
  status(text: string): void;
  stopping(): void;
  /** Extends systemd's timeout until disposed, because shutdown takes as long as the containers need to stop. */
  extendTimeout(): Disposable;
}

export function systemdSupervisor(env: NodeJS.ProcessEnv = process.env): ServiceManager {
  const socket = env.NOTIFY_SOCKET;
  // Child processes such as containerd must not inherit the socket.
  delete env.NOTIFY_SOCKET;
  const notify = (...lines: string[]) => {
    if (!socket) return;
    try {
      using connection = connectUnixDatagrams(socket);
      connection.send(Buffer.from(lines.join("\n")));
    } catch {
      // The service manager no longer listens.
    }
  };
  const status = (text: string) => `STATUS=${text.replaceAll("\n", " ")}`;
  const extend = () => notify(`EXTEND_TIMEOUT_USEC=${EXTEND_BY_MS * 1000}`);
  return {
    ready: () => notify("READY=1", status("")),
    status: (text) => notify(status(text)),
    stopping: () => notify("STOPPING=1"),
    extendTimeout() {
      extend();
      const timer = setInterval(extend, EXTEND_EVERY_MS);
      return { [Symbol.dispose]: () => clearInterval(timer) };
    },
  };
}
