/** Defines `skein hosts add`, `upgrade`, `reboot` and `remove`. Their code is loaded on demand. */
import { Command, InvalidArgumentError, Option } from "commander";
import { formatSubnet, parseIpv4Subnet } from "../../base/net/address.ts";
import { defaultEncryptions } from "../../base/net/default-encryption.ts";
import { contextOption, hostOption } from "../engine-selection.ts";
import { maxDowntimeOption } from "../volume-moves.ts";
import { parseTimeout } from "../wait.ts";

const packageOption = [
  "--package <path>",
  "the package, or a directory of packages (default: built from this checkout)",
] as const;

const repeatable = (value: string, earlier: string[] = []) => [...earlier, value];

function parsePool(text: string): string {
  const subnet = parseIpv4Subnet(text);
  if (!subnet || subnet.prefix > 22)
    throw new InvalidArgumentError("expected an IPv4 range of /22 or larger, such as 10.240.0.0/12");
  return formatSubnet(subnet);
}

function parseContextName(name: string): string {
  if (!/^[a-zA-Z0-9][\w.+-]+$/.test(name))
    throw new InvalidArgumentError("expected two or more letters, digits or _.+-");
  return name;
}

export function hostsCommand(): Command {
  const command = new Command("hosts").description("add, upgrade, reboot and remove a swarm's hosts over SSH");
  function subcommand(usage: string, description: string, checks: readonly string[], timeout = "3m") {
    const added = command.command(usage).description(description);
    if (checks.length > 0)
      added.option(
        "--ignore <check>",
        `continue although this check fails: ${checks.join(", ")}`,
        (check, earlier?: string[]) => {
          if (!checks.includes(check)) throw new InvalidArgumentError(`expected one of ${checks.join(", ")}`);
          return repeatable(check, earlier);
        },
      );
    return added
      .addOption(
        new Option("--timeout <duration>", "how long to wait for each node; 0 for no limit")
          .argParser(parseTimeout)
          .default(parseTimeout(timeout), timeout),
      )
      .option("--dry-run", "check the hosts, and only show the plan")
      .option("-y, --yes", "do not ask")
      .option(...hostOption)
      .option(...contextOption);
  }
  subcommand("add <login...>", "install Skein on each [USER@]HOST[:PORT], and form or extend a swarm", [
    "space",
    "clocks",
    "ranges",
    "ports",
  ])
    .option(...packageOption)
    .option(
      "--manager <host>",
      "make this host a manager; repeatable (default: the first three of a new swarm, or the first of two)",
      repeatable,
    )
    .option(
      "--advertise-addr <host=address>",
      "the address at which the others reach this host; repeatable",
      repeatable,
    )
    .option(
      "--default-addr-pool <cidr>",
      "the range of a new swarm's overlay networks (default: one that the hosts do not use)",
      parsePool,
    )
    .addOption(
      new Option(
        "--encryption <method>",
        "the default encryption of a new swarm's overlay networks (default: wireguard if it works, else none on private addresses)",
      ).choices(defaultEncryptions),
    )
    .option("--context-name <name>", "the name of the Docker context to create (default: skein)", parseContextName)
    .action(async (logins, flags) => (await import("./add.ts")).addHosts(logins, flags));
  subcommand("upgrade [login...]", "upgrade these hosts, or all whose logins are remembered, one at a time", ["space"])
    .option(...packageOption)
    .action(async (logins, flags) => (await import("./upgrade.ts")).upgradeHosts(logins, flags));
  subcommand(
    "reboot [login...]",
    "reboot these hosts, or all whose logins are remembered, one at a time",
    [],
    "10m",
  ).action(async (logins, flags) => (await import("./reboot.ts")).rebootHosts(logins, flags));
  subcommand("remove <host>", "drain a host with its volumes and remove it, and replace the keys that a manager knew", [
    "data",
    "placement",
  ])
    .option(...maxDowntimeOption)
    .option(
      "--lost",
      "the host is permanently lost: restore its volumes from their backups, and start their services elsewhere",
    )
    .option(
      "--empty <volume>",
      "with --lost, start without the data of this volume or host path; repeatable",
      repeatable,
    )
    .action(async (host, flags) => (await import("./remove.ts")).removeHost(host, flags));
  return command;
}
