/** `skein policy`: commands for network policy. */
import { Command, Option } from "commander";
import { invalid } from "../base/errors.ts";
import type { PolicyCheck } from "../base/policy/verdict.ts";
import { call } from "../base/engine-client.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { suggestCommand } from "./policy-suggest.ts";
import { writeStdout } from "./output.ts";

/** Distinct from 1, so that a script can distinguish an unexpected verdict from a failed check. */
const UNEXPECTED_EXIT_CODE = 2;

interface CheckOptions extends EngineFlags {
  readonly json?: boolean;
  readonly expect: "allowed" | "refused";
}

export function policyCommand(): Command {
  const command = new Command("policy").description(
    "check the network policy that service labels define, or suggest one",
  );
  command
    .command("check")
    .description("show whether policy allows a connection, and the label that decides; exits with 2 if not as expected")
    .argument("<from>", "caller: a service, STACK/SERVICE or container:NAME")
    .argument("<to:port>", "a service, address or DNS name, and a port such as 5432, 53/udp or ping")
    .addOption(
      new Option("--expect <verdict>", "the verdict that exits with 0; an audited connection counts as allowed")
        .choices(["allowed", "refused"])
        .default("allowed"),
    )
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .action(check);
  return command.addCommand(suggestCommand());
}

async function check(from: string, destination: string, options: CheckOptions): Promise<void> {
  const [, bracketed, to = bracketed, port] = /^(?:\[(.+)\]|((?:container:)?[^:]+)):([^:]+)$/.exec(destination) ?? [];
  if (to === undefined || port === undefined) {
    throw invalid(`expected a destination and port such as db:5432 or [fd00::5]:53/udp, not '${destination}'`);
  }
  const path = `/skein/v1/policy/check?${new URLSearchParams({ from, to, port })}`;
  const result = (await call(engineOf(options, "read"), { path })) as PolicyCheck;
  writeStdout(options.json ? `${JSON.stringify(result, null, 2)}\n` : checkText(result));
  if ((result.verdict === "refused") !== (options.expect === "refused")) process.exitCode = UNEXPECTED_EXIT_CODE;
}

function checkText({ verdict, reason, networks, warnings }: PolicyCheck): string {
  const lines = [
    `${verdict === "audited" ? "audited (passes, but would be refused)" : verdict}: ${reason}`,
    ...networks.flatMap((result) =>
      result.verdict === verdict ? [] : `on ${result.network} ${result.verdict}: ${result.reason}`,
    ),
    ...warnings.map((warning) => `warning: ${warning}`),
  ];
  return `${lines.join("\n")}\n`;
}
