/** Blank systemd machines with sshd, and a laptop whose unprivileged user `anna` can log in to them as `admin`. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, cpSync, mkdirSync, realpathSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { bundledDir, findProgram } from "../../../src/base/process/programs.ts";
import { type Machine, serverTree, type Site } from "../machine.ts";

const COMMAND_TIMEOUT_MS = 30 * 60_000;

export class Workstation {
  readonly machine: Machine;
  readonly #site: Site;

  constructor(site: Site, machine: Machine) {
    this.#site = site;
    this.machine = machine;
  }

  /** It has Node.js, npm, git and Docker's clients, but no engine. */
  static async boot(site: Site): Promise<Workstation> {
    const machine = await site.machine("laptop", 2, undefined, serverTree());
    const copy = (from: string, to: string) =>
      cpSync(from, join(machine.root, "usr/local", to), { recursive: true, dereference: true });
    copy(process.execPath, "bin/node");
    copy(join(realpathSync(findProgram("npm") ?? "npm"), "../.."), "lib/node_modules/npm");
    copy(join(bundledDir(), "docker"), "bin/docker");
    copy(join(bundledDir(), "cli-plugins"), "lib/docker/cli-plugins");
    await machine.run(
      "ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm && useradd -m -s /bin/bash anna",
    );
    const laptop = new Workstation(site, machine);
    await laptop.run("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 && touch ~/.ssh/known_hosts");
    return laptop;
  }

  /** Runs a command in a user's login shell. */
  async attempt(command: string, user = "anna"): Promise<{ code: number; output: string }> {
    const options = { env: { COMMAND: command }, timeout: COMMAND_TIMEOUT_MS };
    const { code, stdout } = await this.machine.attempt(`runuser --login ${user} --command "$COMMAND" 2>&1`, options);
    console.log(`$ ${command}\n${stdout}`);
    return { code, output: stdout.trimEnd() };
  }

  async run(command: string, user = "anna"): Promise<string> {
    const { code, output } = await this.attempt(command, user);
    assert.equal(code, 0, `${command}\n${output}`);
    return output;
  }

  /** Writes a file below anna's home. */
  write(path: string, text: string): void {
    const home = join(this.machine.root, "home/anna");
    mkdirSync(dirname(join(home, path)), { recursive: true });
    writeFileSync(join(home, path), text);
    execFileSync("chown", ["-R", `--reference=${home}`, join(home, path.replace(/\/.*/, ""))]);
  }

  async rent(name: string): Promise<Machine> {
    const server = await this.#site.machine(name, 2, undefined, serverTree());
    const script = `set -e
      echo 127.0.0.1 localhost ${name} >/etc/hosts
      useradd -m -s /bin/bash admin
      echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
      for home in /root /home/admin; do mkdir -p $home/.ssh && echo "$KEY" >$home/.ssh/authorized_keys; done`;
    await server.run(script, { env: { KEY: this.machine.read("home/anna/.ssh/id_ed25519.pub") } });
    const append = (path: string, text: string) => appendFileSync(join(this.machine.root, path), text);
    append("etc/hosts", `${server.address} ${name}\n`);
    append("home/anna/.ssh/known_hosts", `${name} ${server.read("etc/ssh/ssh_host_ed25519_key.pub")}`);
    return server;
  }
}
