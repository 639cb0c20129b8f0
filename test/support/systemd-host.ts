/** A systemd machine with Skein's package, a test image and changeable settings. */
import assert from "node:assert/strict";
import { boxImage, type Machine, openSite, type Site } from "./machine.ts";
import { install } from "./package.ts";

/** Settings that select the systemd cgroup driver. */
export const driver = { "exec-opts": ["native.cgroupdriver=systemd"] };

export class SystemdHost implements AsyncDisposable {
  readonly machine: Machine;
  readonly #site: Site;

  private constructor(site: Site, machine: Machine) {
    this.#site = site;
    this.machine = machine;
  }

  /** `packages` are installed first. */
  static async make(
    subnet: string,
    options: { trees?: string; cgroups?: 1 | 2; packages?: string } = {},
  ): Promise<SystemdHost> {
    const { cgroups, packages, ...place } = options;
    const site = await openSite(subnet, place);
    const host = new SystemdHost(site, await site.machine("host", cgroups));
    if (packages) await host.sh(`apt-get install -y ${packages}`);
    const { code, stdout, stderr } = await install(host.machine);
    assert.equal(code, 0, `${stdout}${stderr}`);
    await host.sh(boxImage);
    return host;
  }

  sh(command: string): Promise<string> {
    return this.machine.run(command);
  }

  /** Restarts the daemon with these settings. */
  settings(content: object): Promise<string> {
    return this.sh(`echo '${JSON.stringify(content)}' >/etc/skein/skeind.json; systemctl restart skeind`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#site[Symbol.asyncDispose]();
  }
}
