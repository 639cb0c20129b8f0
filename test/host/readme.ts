/**
 * A sudo user follows the README's quick start on fresh machines: a bare Debian 12, and a Debian 13 with busybox-static and Docker.
 * The commands come from the README. `npm test` runs a few files that depend on privileges, or everything with `--with case=all`.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { root } from "../runner/tiers.ts";
import { cloneWorkingTree } from "../support/clone.ts";
import { flags } from "../support/flags.ts";
import { type Machine, openSite } from "../support/machine.ts";
import { PackageProxy } from "../support/package-proxy.ts";

const CLONE = "/home/anna/skein";
const timeout = 60 * 60_000;
const selection =
  flags.with.case === "all" ? "" : " -- unit/kernel/process/oom unit/runtime/init-files source/shell tutorials/000";

const [setUpCommands = [], [rootShell = "", ...shellCommands] = []] = readFileSync(join(root, "README.md"), "utf8")
  .matchAll(/^```sh\n(.*?)\n```/gms)
  .map(([, block = ""]) => block.split("\n").map((line) => line.replace(/ +#.*/, "")));
const [installCommand = "", startCommand = "", testCommand = "", ...untested] = setUpCommands;
assert.deepEqual(untested, []);

const site = await openSite("10.63.31.0/24");
const proxy = new PackageProxy(site.gateway.netns, site.gateway.address);
after(async () => {
  proxy[Symbol.dispose]();
  await site[Symbol.asyncDispose]();
});

/** Runs a command in the user's login shell, in the clone. `input` is what the user then types. */
const asUser = (machine: Machine, command: string, input = ""): Promise<string> =>
  machine.run('printf "%s\\n" "$INPUT" | runuser --login anna --command "$COMMAND" 2>&1', {
    env: { COMMAND: `cd ${CLONE} && ${command}`, INPUT: input },
    timeout,
  });

/** Types commands into the README's root shell. An empty input ends the shell of `lab ssh`. */
const inRootShell = (machine: Machine, commands: readonly string[]): Promise<string> =>
  asUser(machine, rootShell, commands.map((command) => `{ ${command}; } </dev/null || exit`).join("\n"));

async function freshMachine(debian: string, hasDocker: boolean): Promise<Machine> {
  const machine = await site.machine(debian, 2, debian);
  await machine.run("useradd --create-home --shell /bin/bash anna");
  proxy.configure(machine.root, ["root", "home/anna"]);
  cloneWorkingTree(join(machine.root, CLONE));
  await machine.run(
    `set -e
    echo 127.0.0.1 localhost ${debian} >/etc/hosts
    echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes
    update-ca-certificates
    apt-get update
    apt-get install sudo git ${hasDocker ? "busybox-static docker.io docker-cli" : "busybox-static-"}
    echo 'anna ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/anna
    chown -R anna: /home/anna`,
    { timeout },
  );
  return machine;
}

/** Runs a command in a container with Docker's default restrictions, which has the machine's programs and the clone. */
async function inContainer(machine: Machine, command: string) {
  await machine.run("tar -C / -c --no-recursion bin sbin lib lib64 tmp root var var/tmp | docker import - bare");
  const mounts = "-v /usr:/usr:ro -v /etc:/etc:ro -v /var/lib/dpkg:/var/lib/dpkg:ro -v /home:/home";
  return machine.attempt(`docker run --rm --network none ${mounts} -w ${CLONE} bare ${command}`, { timeout });
}

for (const { debian, hasDocker } of [
  { debian: "bookworm", hasDocker: false },
  { debian: "trixie", hasDocker: true },
]) {
  describe(debian, () => {
    let machine: Machine;
    let advice = "";
    const filesOfRoot = () => machine.run(`find ${CLONE} ! -user anna | head`);
    const otherSoftware = async () =>
      hasDocker && (await machine.run("dpkg-query -l busybox-static && systemctl show -p MainPID docker && docker ps"));
    let softwareBefore: string | false;
    before(async () => {
      machine = await freshMachine(debian, hasDocker);
      softwareBefore = await otherSoftware();
    });
    after(() => machine.remove());

    test("the first commands start the swarm, and the clone stays the user's", async () => {
      await asUser(machine, installCommand);
      assert.match(
        await asUser(machine, startCommand),
        /all 3 hosts respond on port 8080.*sudo -s.*Open the web console/s,
      );
      assert.equal(await filesOfRoot(), "");
      if (!hasDocker) await asUser(machine, "docker compose version && docker buildx version");
    });

    test("the tests pass without root, and name those that need it", async () => {
      const output = await asUser(machine, `${testCommand}${selection}`);
      assert.match(output, /^skipped: test\/tutorials\/000.*\(missing privilege: root\)$/m);
      assert.match(output, /^skipped: .*ShellCheck \(needs shellcheck\)$/m);
      assert.match(output, /\n\d+ passed, 0 failed$/);
    });

    test("the next commands use the swarm, and stop it", async () => {
      const output = await inRootShell(machine, shellCommands);
      assert.match(output, /(Ready.*){3}converged.*Hello from.*lab lab is gone/s);
      advice = output.split("lab lab is gone")[1] ?? "";
      assert.equal(await filesOfRoot(), "");
    });

    if (hasDocker) {
      test("with sudo, the tests that need root or ShellCheck run too", async () => {
        const output = await asUser(machine, `sudo ${testCommand}${selection}`);
        assert.match(output, /^ok +test\/tutorials\/000/m);
        assert.doesNotMatch(output, /needs shellcheck/);
        assert.equal(await filesOfRoot(), "");
      });

      test("in a container without privileges, the start names what is missing, and the tests pass", async () => {
        const start = await inContainer(machine, "npm start");
        assert.match(start.stderr, /CAP_SYS_ADMIN, CAP_NET_ADMIN, .*\/proc\/sys, .*\/sys\/fs\/cgroup\n.*bin\/demo/);
        assert.equal(start.code, 1);
        const tests = await inContainer(machine, `${testCommand}${selection}`);
        assert.equal(tests.code, 0, `${tests.stdout}${tests.stderr}`);
        assert.match(tests.stdout, /^skipped: test\/tutorials\/000.*\(missing privilege: CAP_SYS_ADMIN/m);
      });
    }

    test("the advice of npm stop removes the rest, and nothing else", async () => {
      assert.equal(await machine.run("command -v curl"), "/usr/bin/curl");
      await inRootShell(machine, advice.match(/(?<=^ {2})\w.*/gm) ?? []);
      assert.equal(await asUser(machine, "git status --short --ignored"), "");
      assert.equal(
        await machine.run(
          "find /usr/local /root/.npm /usr/bin -path '/usr/local/*docker*' ! -type d -o -name _cacache -o -name curl",
        ),
        "",
      );
      assert.equal(await otherSoftware(), softwareBefore);
    });
  });
}
