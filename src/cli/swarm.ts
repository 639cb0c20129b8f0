/** Defines `skein swarm`. The implementation of `backup` and `restore` needs Linux, so it is loaded on demand. */
import { resolve } from "node:path";
import { Command } from "commander";
import { writeStderr, writeStdout } from "./output.ts";
import { encryptionCommand } from "./swarm-encryption.ts";

export function swarmCommand(): Command {
  const command = new Command("swarm").description("back up and restore a manager, and set the default encryption");
  const dataRoot = ["--data-root <dir>", "data directory of skeind", "/var/lib/skein"] as const;
  command
    .command("backup <file>")
    .description("write this manager's state to a new file")
    .option(...dataRoot)
    .option("--online", "make the backup even if skeind is running; the manager keeps serving")
    .action(async (file: string, options: { dataRoot: string; online?: boolean }) => {
      const { backup } = await import("./swarm-actions.ts");
      const { isCurrent } = await backup(options.dataRoot, resolve(file), options.online ?? false);
      if (!isCurrent)
        writeStderr("WARNING: the managers accepted no write, so the backup may lack the latest changes\n");
      writeStdout(`${file}: this backup grants full control of the swarm; protect it like a private key\n`);
    });
  command
    .command("restore <file>")
    .description("restore a manager's state on a host that is not in a swarm; skeind must be stopped")
    .option(...dataRoot)
    .option("--force", "restore even if a manager of that swarm is reachable")
    .action(async (file: string, options: { dataRoot: string; force?: boolean }) => {
      const { restore } = await import("./swarm-actions.ts");
      const others = await restore(options.dataRoot, resolve(file), options.force ?? false);
      writeStdout(
        others
          ? "restored. Start skeind, then recreate the swarm from this manager, which removes all other managers: docker swarm init --force-new-cluster --advertise-addr ADDRESS\n"
          : "restored. Start skeind\n",
      );
    });
  return command.addCommand(encryptionCommand());
}
