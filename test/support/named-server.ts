/** A task that answers with its own name over TCP and UDP, and a client that makes many such calls from one namespace. */
import assert from "node:assert/strict";
import { dirname } from "node:path";
import { librariesIn } from "../../src/lab/image/packages.ts";
import type { TestLab } from "./lab.ts";

/** Responds in HTTP to any data, on the ports in its arguments, in both address families. */
const SERVER = `
const name = process.env.TASK;
const response = "HTTP/1.1 200 OK\\r\\nContent-Length: " + name.length + "\\r\\n\\r\\n" + name;
for (const port of process.argv.slice(1).map(Number)) {
  net.createServer((socket) => socket.on("error", () => {}).on("data", () => socket.write(response))).listen(port);
  const udp = dgram.createSocket("udp6", (_, from) => udp.send(name, from.port, from.address));
  udp.bind(port);
}`;

/** What a container must mount to run this machine's Node.js. */
export async function nodePaths(): Promise<string[]> {
  const libraries = (await librariesIn("/", process.execPath)).map((library) => dirname(`/${library}`));
  return [...new Set([process.execPath, ...libraries.filter((directory) => directory !== "/lib64")])];
}

export const namedServerCommand = (...ports: number[]): string[] => [
  process.execPath,
  "-e",
  SERVER,
  ...ports.map(String),
];

/** The arguments of `service create` from the mounts to the command. */
export async function namedServer(...ports: number[]): Promise<string[]> {
  return [
    ...(await nodePaths()).map((path) => `--mount=type=bind,readonly,src=${path},dst=${path}`),
    ...["--env=TASK={{.Task.Name}}", "--init", "skein/box", ...namedServerCommand(...ports)],
  ];
}

export interface Call {
  readonly from?: string;
  readonly to: string;
  readonly port: number;
  readonly udp?: boolean;
}

const CLIENT = `
const call = ({ from, to, port, udp }) => new Promise((resolve) => {
  const socket = udp ? dgram.createSocket(to.includes(":") ? "udp6" : "udp4") : net.connect({ host: to, port, localAddress: from });
  const done = (data) => resolve(String(data).split("\\n").at(-1));
  socket.on("error", ({ code }) => done(code)).on("message", done).on("data", done).on("end", () => done("closed"));
  setTimeout(done, 4000, "timeout");
  if (udp) socket.bind(0, from, () => socket.connect(port, to, () => socket.send("?")));
  else socket.write("?");
});
const answers = [];
for (const one of JSON.parse(process.argv[1])) answers.push(await call(one));
process.stdout.write(JSON.stringify(answers), () => process.exit());`;

/** Returns the task's name or an error code for each call. `netns` is a container's `SandboxKey`; default: the host. */
export async function answersTo(lab: TestLab, host: string, calls: readonly Call[], netns?: string): Promise<string[]> {
  const client = [process.execPath, "--input-type=module", "-e", CLIENT, JSON.stringify(calls)];
  const { code, stdout, stderr } = await lab.in(host, ...(netns ? ["nsenter", `--net=${netns}`] : []), ...client);
  assert.equal(code, 0, stderr);
  return JSON.parse(stdout);
}
