/** `skein old-copy`: lists, deletes and restores old copies, the files that volumes had before a move or a restore. */
import { Command } from "commander";
import { call, type EngineAddress, engineRequest } from "../base/engine-client.ts";
import { invalid, notFound } from "../base/errors.ts";
import { shortId } from "../base/id.ts";
import { formatSize } from "../base/size.ts";
import type { OldCopyList } from "../swarm/volumes/transfers.ts";
import { restoreOldCopy, unseal } from "./current-copy.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { print } from "./follow.ts";
import { table } from "./show/table.ts";
import { discardNestedOption } from "./volume-moves.ts";
import { writeStderr, writeStdout } from "./output.ts";

const PATH = "/skein/v1/old-copies";

async function listOf(target: EngineAddress): Promise<OldCopyList> {
  // The first request gives a clear error on Docker or an older Skein. The second may wait long for slow nodes.
  await engineRequest(target, "/skein/v1/transfers");
  return (await call(target, { path: PATH, timeoutMs: 0 })) as OldCopyList;
}

/** Why the list may be incomplete. */
const gapsOf = ({ scope, unreachable }: OldCopyList): string[] => [
  ...(scope === "node" ? ["only this node was asked; a manager asks all nodes"] : []),
  ...unreachable.map(({ node, reason }) => `${node} was not asked: ${reason}`),
];

export function oldCopyTable({ copies }: OldCopyList): string {
  const rows = copies.map(({ id, volume, node, bytes, movedAt, movedTo, path = "" }) => [
    shortId(id),
    volume,
    node || "this node",
    formatSize(bytes),
    movedAt.replace(/\.\d+Z$/, "Z"),
    movedTo === node ? "(restored)" : movedTo,
    path,
  ]);
  return table(["ID", "VOLUME", "NODE", "SIZE", "SINCE", "MOVED TO", "PATH"], rows);
}

/** Resolves ID prefixes to old copies. It throws if any is unknown or ambiguous, before the caller deletes anything. */
export function selectOldCopies(list: OldCopyList, prefixes: readonly string[]): OldCopyList["copies"] {
  const chosen = prefixes.flatMap((prefix) => {
    const matches = list.copies.filter(({ id }) => prefix !== "" && id.startsWith(prefix));
    if (matches.length === 0) throw notFound([`no old copy has the ID '${prefix}'`, ...gapsOf(list)].join("\n"));
    if (new Set(matches.map(({ id }) => id)).size > 1) throw invalid(`several old copies match '${prefix}'`);
    return matches;
  });
  return [...new Set(chosen)];
}

export function oldCopyCommand(): Command {
  const command = new Command("old-copy").description(
    "manage the files that moved and restored volumes have left behind",
  );
  command
    .command("ls")
    .description("list the old copies on all nodes; exits with 1 if a node could not be asked")
    .option("--json", "print JSON")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (flags: EngineFlags & { json?: boolean }) => {
      const list = await listOf(engineOf(flags, "read"));
      writeStdout(flags.json ? `${JSON.stringify(list, undefined, 2)}\n` : oldCopyTable(list));
      for (const gap of gapsOf(list)) writeStderr(`skein: ${gap}\n`);
      if (list.unreachable.length > 0) process.exitCode = 1;
    });
  command
    .command("rm <id...>")
    .description("permanently delete the old copies of all volumes of these moves or restores")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (ids: string[], flags: EngineFlags) => {
      const target = engineOf(flags);
      for (const { id, volume, node, nodeId, bytes } of selectOldCopies(await listOf(target), ids)) {
        const path = `${PATH}/${encodeURIComponent(id)}/${encodeURIComponent(volume)}?node=${nodeId}`;
        await call(target, { method: "DELETE", path, timeoutMs: 0 });
        print(`deleted the old copy of ${volume} on ${node || "this node"}: ${formatSize(bytes)}`);
      }
    });
  command
    .command("restore <id>")
    .description(
      "make an old copy current again and restart its tasks on it; the copy that it replaces becomes an old copy",
    )
    .option("--slot <task>", "the SERVICE.SLOT that gets it, if several have a volume of that name")
    .option("--node <node>", "the node to take it from, if several have it")
    .option(...discardNestedOption)
    .option(...hostOption)
    .option(...contextOption)
    .action(async (id: string, flags: EngineFlags & { slot?: string; node?: string; discardNested?: boolean }) => {
      const target = engineOf(flags);
      await restoreOldCopy(target, selectOldCopies(await listOf(target), [id]), flags);
    });
  command
    .command("unseal <volume>")
    .description("on a host that left its swarm during a move or restore, return the volume to its state before that")
    .option(...hostOption)
    .option(...contextOption)
    .action((volume: string, flags: EngineFlags) => unseal(engineOf(flags), volume));
  return command;
}
