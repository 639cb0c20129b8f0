import { spawn } from "node:child_process";
import { Command, Option } from "commander";
import { invalid, SkeinError } from "../base/errors.ts";
import { terminate, signal } from "../base/process/process.ts";
import { hasOwnClock, setClock } from "../lab/clock.ts";
import { inside, startDaemon } from "../lab/host.ts";
import { checkMachine } from "../lab/preflight.ts";
import { upstreamImageNames, findRegistry, pullImages } from "../lab/registry-images.ts";
import { collections } from "../lab/image/library.ts";
import { down, type HostReport, hostOf, type Lab, report, requireLab, up } from "../lab/lab.ts";
import { type Shaping, shapeLink } from "../lab/link-shaping.ts";
import { hostNames } from "../lab/spec.ts";
import { saveState } from "../lab/state.ts";
import { setLink } from "../lab/switch.ts";
import { provisionImages } from "../lab/demo.ts";
import { mirrorOption, parseCount } from "./args.ts";
import { table } from "./show/table.ts";

const print = (line: string) => process.stdout.write(`${line}\n`);

/** Runs a command on this terminal and adopts its exit code. */
function runInteractive(command: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<void> {
  const [file, ...args] = command;
  if (!file) throw new Error("no command");
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, { stdio: "inherit", env });
    child.on("error", reject);
    child.on("close", (code, killedBy) => {
      process.exitCode = code ?? (killedBy ? 1 : 0);
      resolve();
    });
  });
}

/**
 * Returns the environment for a command in a lab host: DOCKER_HOST points to its engine, and `skein` is last in PATH.
 */
const environment = (socket: string): NodeJS.ProcessEnv => ({
  ...process.env,
  DOCKER_HOST: `unix://${socket}`,
  PATH: `${process.env.PATH ?? "/usr/sbin:/usr/bin:/sbin:/bin"}:${import.meta.dirname}/../../bin`,
});

interface UpCommand {
  readonly name: string;
  readonly hosts: number;
  readonly managers: number;
  readonly subnet?: string;
  readonly engine: string[];
  readonly registryMirror?: string;
}

const collect = (value: string, before: string[]) => [...before, value];

/** Returns the hosts that the `--engine` values select for dockerd. */
function parseEngines(values: readonly string[], hosts: readonly string[]): string[] {
  return values.flatMap((value) => {
    const [host, engine] = value.includes("=") ? value.split("=", 2) : [undefined, value];
    if (engine !== "dockerd" && engine !== "skeind") {
      throw new SkeinError("invalid", `--engine ${value}: expected skeind or dockerd`);
    }
    if (engine === "skeind") return [];
    return host === undefined ? hosts : [host];
  });
}

const columns = ["HOST", "ADDRESS", "ENGINE", "STATE", "LINK", "SOCKET"];
const cellsOf = (row: HostReport) => [row.name, row.address, row.engine, row.state, row.cable, row.socket];

/** `skein lab`: creates and controls simulated hosts on this machine. */
export function labCommand(): Command {
  const lab = new Command("lab")
    .enablePositionalOptions()
    .description("manage a lab: several hosts on this machine, each with its own engine");
  lab.hook("preAction", (_lab, command) => {
    if (!["ls", "env"].includes(command.name())) checkMachine();
  });
  const nameOption = ["--name <name>", "name of the lab", "lab"] as const;

  lab
    .command("up")
    .description("create and start the hosts")
    .option(...nameOption)
    .option("--hosts <n>", "number of hosts", parseCount, 3)
    .option("--managers <n>", "number of hosts that are named as managers", parseCount, 1)
    .option("--subnet <cidr>", "subnet of the lab's bridge")
    .option(
      "--engine <which>",
      "run Docker Engine on all hosts (dockerd) or on one (HOST=dockerd); may be repeated",
      collect,
      [],
    )
    .option(...mirrorOption)
    .action(async (options: UpCommand) => {
      const { engine, registryMirror: mirror = "", ...rest } = options;
      const dockerd = parseEngines(engine, hostNames(options.hosts, options.managers));
      const { spec } = await up({ ...rest, dockerd, mirror, onStep: print });
      for (const host of spec.hosts) print(`${host.name}  ${host.address}  unix://${host.socket}`);
    });
  lab
    .command("down")
    .description("stop the lab and delete its data")
    .option(...nameOption)
    .action(async (options: { name: string }) => {
      print((await down(options.name)) ? `lab ${options.name} is gone` : `there was no lab ${options.name}`);
    });
  lab
    .command("ls")
    .description("list the hosts")
    .option(...nameOption)
    .option("--json", "print JSON")
    .action((options: { name: string; json?: boolean }) => {
      const rows = report(requireLab(options.name));
      if (options.json) print(JSON.stringify(rows, null, 2));
      else process.stdout.write(table(columns, rows.map(cellsOf)));
    });
  lab
    .command("env <host>")
    .description("print the shell command that points docker at a host")
    .option(...nameOption)
    .action((host: string, options: { name: string }) => {
      print(`export DOCKER_HOST=unix://${hostOf(requireLab(options.name), host).host.socket}`);
    });
  lab
    .command("ssh <host>")
    .description("open a shell in a host, with docker pointed at its engine")
    .option(...nameOption)
    .action(async (name: string, options: { name: string }) => {
      const { host, state } = hostOf(requireLab(options.name), name);
      const env = { ...environment(host.socket), PS1: `root@${host.name}:\\w# ` };
      await runInteractive(inside(state, ["bash", "--norc"]), env);
    });
  lab
    .command("exec <host> <command...>")
    .description("run a command in a host")
    .option(...nameOption)
    .passThroughOptions()
    .action(async (name: string, command: string[], options: { name: string }) => {
      const { host, state } = hostOf(requireLab(options.name), name);
      const argv = command[0] === "--" ? command.slice(1) : command;
      await runInteractive(inside(state, argv), environment(host.socket));
    });
  for (const [verb, plugged] of [
    ["unplug", false],
    ["plug", true],
  ] as const) {
    lab
      .command(`${verb} <host>`)
      .description(plugged ? "reconnect a host's network link" : "disconnect a host's network link")
      .option(...nameOption)
      .action((name: string, options: { name: string }) =>
        setLink(hostOf(requireLab(options.name), name).host, plugged),
      );
  }
  for (const [verb, name, description] of [
    ["kill", "SIGKILL", "kill a host's skeind with SIGKILL"],
    ["pause", "SIGSTOP", "freeze a host's skeind with SIGSTOP"],
    ["resume", "SIGCONT", "resume a frozen skeind"],
  ] as const) {
    lab
      .command(`${verb} <host>`)
      .description(description)
      .option(...nameOption)
      .action((hostName: string, options: { name: string }) => {
        const { state } = hostOf(requireLab(options.name), hostName);
        if (!state.daemon) throw new SkeinError("conflict", `skeind is not running on ${hostName}`);
        signal(state.daemon, name);
      });
  }
  lab
    .command("slow <host>")
    .description("add delay, packet loss or a rate limit to a host's link; without options, remove them")
    .option(...nameOption)
    .option("--delay <ms>", "delay of each packet towards the host, in milliseconds", parseCount)
    .option("--loss <percent>", "percentage of packets to drop", parseCount)
    .option("--rate <mbit>", "rate limit in Mbit/s", parseCount)
    .action((name: string, options: Shaping & { name: string }) =>
      shapeLink(hostOf(requireLab(options.name), name).host, options),
    );
  lab
    .command("images")
    .description("load the tutorials' images on every host, from a registry or built from Debian packages")
    .option(...nameOption)
    .addOption(
      new Option("--from <where>", "image source; auto pulls the images that a registry has")
        .choices(["auto", "packages"])
        .default("auto"),
    )
    .action(async (options: { name: string; from: "auto" | "packages" }) => {
      const found = requireLab(options.name);
      const registry = options.from === "auto" ? await findRegistry(found.spec.mirror) : undefined;
      if (registry === undefined && options.from === "auto")
        print("no registry is reachable; building images from Debian packages");
      for (const collection of collections) print(await provisionImages(found, collection));
      if (registry === undefined) return;
      print(`pulling from ${registry.base}`);
      const { pulled, missing } = await pullImages(found, collections.flatMap(upstreamImageNames), registry);
      print(`images ${pulled.join(", ")} pulled onto every host`);
      for (const { name, why } of missing) print(`failed to pull image ${name}; using the locally built one: ${why}`);
    });
  lab
    .command("restart <host>")
    .description("restart a host's engine")
    .option(...nameOption)
    .action((name: string, options: { name: string }) => restart(requireLab(options.name), name));
  lab
    .command("clock <host> <offset>")
    .description("shift the clock of a host's skeind, such as +1h or -- -90s; the first use restarts the daemon")
    .option(...nameOption)
    .action(async (name: string, offset: string, options: { name: string }) => {
      const found = requireLab(options.name);
      const { host } = hostOf(found, name);
      if (found.state.engines[name] === "dockerd") throw invalid(`${name} runs dockerd, whose clock cannot be set`);
      const runs = hasOwnClock(host);
      setClock(host, offset);
      if (!runs) await restart(found, name);
    });
  return lab;
}

/** Restarts a host's engine. */
async function restart(lab: Lab, name: string): Promise<void> {
  const { host, state } = hostOf(lab, name);
  if (state.daemon && !(await terminate(state.daemon, "SIGTERM", 15_000)))
    await terminate(state.daemon, "SIGKILL", 5000);
  lab.state.running[name] = await startDaemon(host, state, lab.state.engines[name]);
  saveState(lab.state);
}
