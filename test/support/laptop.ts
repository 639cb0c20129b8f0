/** A laptop: an unprivileged user runs the package's files, and reaches a lab's manager through OpenSSH's server. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, existsSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { bundles } from "../../packaging/tree.ts";
import { bundledDir } from "../../src/base/process/programs.ts";
import type { TestLab } from "./lab.ts";
import { programsDir } from "./programs.ts";

export const UID = 61234;

export type Laptop = Awaited<ReturnType<typeof startLaptop>>;

/** The user finds `skein` in /mnt/skein/bin, and the release's clients in /mnt/clients. `onLogin` counts the logins. */
export async function startLaptop(lab: TestLab, onLogin = () => {}) {
  assert.ok(existsSync(join(programsDir, "bin/sshd")), "sshd is missing; npm test -- long/remote-client unpacks it");
  /** The user's home. It is /mnt in the user's mount namespace, since the checkout and TMPDIR may be private. */
  const home = mkdtempSync(join(tmpdir(), "skein-laptop-"));

  function asUser(...command: string[]): [string, ...string[]] {
    const script = `set -e; cd "$1"; mount --bind "$2" bin/node; mount --bind "$3" programs; mount --bind "$4" "it's here"
    mount --bind "$5" clients; mount --bind passwd /etc/passwd; mount --rbind . /mnt; cd /mnt; shift 5
    exec setpriv --reuid ${UID} --regid ${UID} --clear-groups env -i HOME=/mnt PATH=/mnt/bin:/usr/local/bin:/usr/bin:/bin "$@"`;
    const mounts = [home, process.execPath, programsDir, dirname(lab.host("manager").socket), bundledDir()];
    return ["unshare", "--mount", "sh", "-c", script, "sh", ...mounts, ...command];
  }

  /** Starts sshd for each connection, as inetd does. */
  const sshd = createServer({ pauseOnConnect: true }, (socket) => {
    onLogin();
    const [program, ...args] = asUser("/mnt/programs/bin/sshd", "-i", "-e", "-f", "/mnt/sshd_config");
    spawn(program, args, { stdio: [socket, socket, "inherit"] });
    socket.destroy();
  });

  await once(sshd.listen(0, "127.0.0.1"), "listening");
  const { port } = sshd.address() as AddressInfo;
  const { socket } = lab.host("manager");
  const address = `ssh://user@127.0.0.1:${port}/mnt/it's%20here/${basename(socket)}`;
  bundles(join(home, "skein"));
  for (const dir of ["bin", "programs", "clients", ".ssh", "it's here"]) mkdirSync(join(home, dir));
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-f", join(home, ".ssh/id_ed25519")]);
  const key = readFileSync(join(home, ".ssh/id_ed25519.pub"), "utf8");
  // Since OpenSSH 9.8, sshd consists of several programs.
  const parts = globSync("openssh-server/usr/lib/openssh/sshd-{session,auth}", { cwd: programsDir }).map(
    (path) => `${basename(path).replace("-", "")}Path /mnt/programs/${path}\n`,
  );
  const files = {
    "bin/node": "",
    passwd: `user:x:${UID}:${UID}::/mnt:/bin/sh\n`,
    sshd_config: `HostKey /mnt/.ssh/id_ed25519\nAuthenticationMethods publickey\nLogLevel ERROR\n${parts.join("")}`,
    ".ssh/authorized_keys": key,
    ".ssh/known_hosts": `[127.0.0.1]:${port} ${key}`,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(home, name), text);
  execFileSync("chown", ["-R", String(UID), home]);
  chownSync(socket, UID, 0);
  return {
    home,
    address,
    asUser,
    [Symbol.dispose]() {
      sshd.close();
      rmSync(home, { recursive: true });
    },
  };
}
