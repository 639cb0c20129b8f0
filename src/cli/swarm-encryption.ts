/** `skein swarm encryption`: shows or changes the encryption of new overlay networks. */
import { Argument, Command } from "commander";
import { call, engineRequest } from "../base/engine-client.ts";
import {
  type DefaultEncryption,
  defaultEncryptions,
  ENCRYPTION_PATH,
  type SwarmEncryption,
} from "../base/net/default-encryption.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print, printJson } from "./follow.ts";

export function encryptionLines({ default: method, unencrypted }: SwarmEncryption): string[] {
  const heading = `New overlay networks are ${method === "none" ? "not encrypted" : "encrypted with WireGuard"} by default.`;
  if (unencrypted.length === 0) return [heading, "All existing overlay networks are encrypted."];
  return [
    heading,
    "These networks stay unencrypted:",
    ...unencrypted.map((name) => `  ${name}`),
    method === "none"
      ? "To encrypt new networks, run: skein swarm encryption wireguard"
      : "To encrypt one, remove it and create it again (docs/reference/networks.md#encrypting-an-existing-swarm).",
  ];
}

export const encryptionCommand = (): Command =>
  new Command("encryption")
    .description("show or change the encryption of new overlay networks, and list the unencrypted ones")
    .addArgument(new Argument("[default]", "the new default; WireGuard is first probed").choices(defaultEncryptions))
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (wanted: DefaultEncryption | undefined, flags: EngineFlags & { json?: boolean }) => {
      const target = engineOf(flags);
      // This also gives a clear error if the engine is Docker or an older Skein.
      let state = (await engineRequest(target, ENCRYPTION_PATH)) as SwarmEncryption;
      const change = { method: "POST", path: ENCRYPTION_PATH, body: { default: wanted }, timeoutMs: 0 } as const;
      if (wanted) state = (await call(target, change)) as SwarmEncryption;
      if (flags.json) printJson(state);
      else for (const line of encryptionLines(state)) print(line);
    });
