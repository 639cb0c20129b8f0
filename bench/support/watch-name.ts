/**
 * Runs in a container's network namespace. Queries 127.0.0.11 until a name resolves, then connects to it until the
 * connection is accepted or refused. Prints both times in ms since the epoch. Usage: `watch-name.ts <name>`.
 */
import { Resolver } from "node:dns/promises";
import net from "node:net";
import { setTimeout as delay } from "node:timers/promises";

const [name = ""] = process.argv.slice(2);
const pollMs = 5;
const timeoutMs = 100;

async function resolved(): Promise<string> {
  for (;;) {
    const resolver = new Resolver({ timeout: timeoutMs, tries: 1 });
    resolver.setServers(["127.0.0.11"]);
    const [address] = await resolver.resolve4(name).catch(() => []);
    if (address) return address;
    await delay(pollMs);
  }
}

const responds = (address: string): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = net.connect({ host: address, port: 9 });
    const done = (answered: boolean) => {
      socket.destroy();
      resolve(answered);
    };
    socket.setTimeout(timeoutMs, () => done(false));
    socket.once("connect", () => done(true));
    socket.once("error", (error) => done("code" in error && error.code === "ECONNREFUSED"));
  });

process.stdout.write("watching\n");
const address = await resolved();
const known = Date.now();
while (!(await responds(address))) await delay(pollMs);
process.stdout.write(`${known} ${Date.now()}\n`);
