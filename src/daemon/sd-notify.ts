/**
 * What systemd hears of the daemon (sd_notify): that it is ready, what it does, and how much longer that takes. Nothing is said
 * where nobody asked: NOTIFY_SOCKET is systemd's.
 */
import { connectUnixDatagrams } from "../kernel/sockets/unixgram.ts";

/** How often more time is asked for, and how much. */
const EXTEND_EVERY_MS = 5_000;
const EXTEND_BY_MS = 20_000;

export interface ServiceManager {
  ready(): void;
  /** One line, shown by `systemctl status`. */
  status(text: string): void;
  stopping(): void;
  /** Asks for more time until disposed of: the daemon's end takes as long as its containers need. */
  patience(): Disposable;
}

export function systemdSupervisor(env: NodeJS.ProcessEnv = process.env): ServiceManager {
  const socket = env.NOTIFY_SOCKET;
  // Not for containerd and others that this process starts.
  delete env.NOTIFY_SOCKET;
  const say = (...lines: string[]) => {
    if (!socket) return;
    try {
      using connection = connectUnixDatagrams(socket);
      connection.send(Buffer.from(lines.join("\n")));
    } catch {
      // Whoever asked is gone.
    }
  };
  const status = (text: string) => `STATUS=${text.replaceAll("\n", " ")}`;
  const extend = () => say(`EXTEND_TIMEOUT_USEC=${EXTEND_BY_MS * 1000}`);
  return {
    ready: () => say("READY=1", status("")),
    status: (text) => say(status(text)),
    stopping: () => say("STOPPING=1"),
    patience() {
      extend();
      const timer = setInterval(extend, EXTEND_EVERY_MS);
      return { [Symbol.dispose]: () => clearInterval(timer) };
    },
  };
}
