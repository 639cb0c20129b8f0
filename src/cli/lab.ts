/** Defines the subcommands and options of `skein lab`. They are implemented in `lab-actions.ts`. */
import { Command, Option } from "commander";
import { mirrorOption, parseCount } from "./args.ts";
import { collectValues } from "./repeated-option.ts";

/** The lab needs Linux, so it is loaded on demand. */
const load = () => import("./lab-actions.ts");

async function loadAsRoot() {
  (await import("../lab/preflight.ts")).checkMachine();
  return await load();
}

/** `skein lab`: creates and controls simulated hosts on this machine. */
export function labCommand(): Command {
  const lab = new Command("lab")
    .enablePositionalOptions()
    .description("manage a lab: several hosts on this machine, each with its own engine");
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
      collectValues,
      [],
    )
    .option(...mirrorOption)
    .action(async (options) => (await loadAsRoot()).createLab(options));
  lab
    .command("down")
    .description("stop the lab and delete its data")
    .option(...nameOption)
    .action(async (options) => (await loadAsRoot()).removeLab(options));
  lab
    .command("ls")
    .description("list the hosts")
    .option(...nameOption)
    .option("--json", "print JSON")
    .action(async (options) => (await load()).listHosts(options));
  lab
    .command("env <host>")
    .description("print the shell command that points docker at a host")
    .option(...nameOption)
    .action(async (host, options) => (await load()).printEnv(host, options));
  lab
    .command("ssh <host>")
    .description("open a shell in a host, with docker pointed at its engine")
    .option(...nameOption)
    .action(async (name, options) => (await loadAsRoot()).openShell(name, options));
  lab
    .command("exec <host> <command...>")
    .description("run a command in a host")
    .option(...nameOption)
    .passThroughOptions()
    .action(async (name, command, options) => (await loadAsRoot()).execute(name, command, options));
  for (const [verb, plugged] of [
    ["unplug", false],
    ["plug", true],
  ] as const) {
    lab
      .command(`${verb} <host>`)
      .description(plugged ? "reconnect a host's network link" : "disconnect a host's network link")
      .option(...nameOption)
      .action(async (name, options) => (await loadAsRoot()).plug(name, options, plugged));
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
      .action(async (hostName, options) => (await loadAsRoot()).signalDaemon(hostName, options, name));
  }
  lab
    .command("slow <host>")
    .description("add delay, packet loss or a rate limit to a host's link; without options, remove them")
    .option(...nameOption)
    .option("--delay <ms>", "delay of each packet towards the host, in milliseconds", parseCount)
    .option("--loss <percent>", "percentage of packets to drop", parseCount)
    .option("--rate <mbit>", "rate limit in Mbit/s", parseCount)
    .action(async (name, options) => (await loadAsRoot()).slowLink(name, options));
  lab
    .command("images")
    .description("load the tutorials' images on every host, from a registry or built from Debian packages")
    .option(...nameOption)
    .addOption(
      new Option("--from <where>", "image source; auto pulls the images that a registry has")
        .choices(["auto", "packages"])
        .default("auto"),
    )
    .action(async (options) => (await loadAsRoot()).loadImages(options));
  lab
    .command("restart <host>")
    .description("restart a host's engine")
    .option(...nameOption)
    .action(async (name, options) => (await loadAsRoot()).restartDaemon(name, options));
  lab
    .command("clock <host> <offset>")
    .description("shift the clock of a host's skeind, such as +1h or -- -90s; the first use restarts the daemon")
    .option(...nameOption)
    .action(async (name, offset, options) => (await loadAsRoot()).shiftClock(name, offset, options));
  return lab;
}
