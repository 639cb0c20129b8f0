/** A Docker host with one of everything that a takeover carries over, and what a user can see of it. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { TestLab } from "../../support/lab.ts";
import { newerDocker } from "../../support/newer-docker.ts";
import { eventually } from "../../support/wait.ts";

export const BOX = "skein/box:latest";
/** Counts its starts in the log and in the volume, and serves the volume. */
export const SERVER =
  "echo life >>/data/lives; echo life $(wc -l </data/lives); trap 'exit 0' TERM; httpd -f -p 80 -h /data & wait";
export const IDLE = "trap 'exit 0' TERM; sleep 1d & wait";

export interface DockerVariant {
  readonly title: string;
  readonly isNewer: boolean;
  readonly settings: object;
}

export const dockerVariants: readonly DockerVariant[] = [
  { title: "Docker 20.10", isNewer: false, settings: {} },
  { title: "a newer Docker", isNewer: true, settings: { features: { "containerd-snapshotter": false } } },
  { title: "containerd's image store", isNewer: true, settings: { features: { "containerd-snapshotter": true } } },
];

/** Starts a lab with one Docker host, `host`. The `others` run Skein. */
export async function dockerHost(
  name: string,
  subnet: string,
  { isNewer, settings }: DockerVariant,
  others: readonly string[] = [],
): Promise<TestLab> {
  const given = process.env.SKEIN_LAB_DOCKERD;
  if (isNewer) process.env.SKEIN_LAB_DOCKERD = newerDocker();
  else delete process.env.SKEIN_LAB_DOCKERD;
  try {
    return await TestLab.up(name, subnet, { names: ["host", ...others], dockerd: ["host"], settings });
  } finally {
    if (given === undefined) delete process.env.SKEIN_LAB_DOCKERD;
    else process.env.SKEIN_LAB_DOCKERD = given;
  }
}

export class Workloads {
  readonly #lab: TestLab;
  readonly #host: string;

  constructor(lab: TestLab, host: string) {
    this.#lab = lab;
    this.#host = host;
  }

  /** Words are split at spaces; `script` becomes the container's `sh -c`. */
  docker(words: string, script?: string): Promise<string> {
    return this.#lab.ok(this.#host, ...words.split(" "), ...(script === undefined ? [] : ["sh", "-c", script]));
  }

  /** Creates `web`, with a volume, an anonymous volume, a fixed address, a published port and a changed layer. */
  async createWeb(): Promise<void> {
    await this.docker("network create --subnet 172.30.5.0/24 --label tier=back private");
    await this.docker("volume create --label kept=yes data");
    const network = "--network private --ip 172.30.5.50 --network-alias www -p 8080:80";
    await this.docker(`run -d --name web --restart always ${network} -v data:/data -v /scratch ${BOX}`, SERVER);
    const changes = "echo rows >/data/table; echo x >/scratch/x; echo note >/note; rm /etc/group; chown 7:8 /note";
    await this.docker("exec web", changes);
  }

  /** Asserts that `web` is as it was created, in its `lives`th run. */
  async assertWeb(lives: number): Promise<void> {
    const page = async () =>
      (await this.#lab.in(this.#host, "curl", "-s", "-m2", `${this.#address}:8080/table`)).stdout;
    await eventually("the published port responds", async () => (await page()) === "rows\n");
    const log = Array.from({ length: lives }, (_, index) => `life ${index + 1}`);
    assert.deepEqual((await this.docker("logs web")).split("\n"), log);
    const files = "cat /scratch/x /note; stat -c %u:%g /note; test -e /etc/group || echo deleted";
    assert.equal(await this.docker("exec web", files), "x\nnote\n7:8\ndeleted");
    const shown = "{{.HostConfig.RestartPolicy.Name}},{{.NetworkSettings.Networks.private.IPAddress}}";
    assert.equal(await this.docker(`inspect -f ${shown} web`), "always,172.30.5.50");
    assert.equal(await this.docker("volume inspect -f {{.Labels.kept}} data"), "yes");
  }

  get #address(): string {
    return this.#lab.host(this.#host).address;
  }

  /** Ids, names and states of the containers, and the names of the other objects. */
  async listing(): Promise<string[][]> {
    const lists = [
      "ps -a --no-trunc --format {{.ID}},{{.Names}},{{.State}},{{.CreatedAt}}",
      "network ls --filter scope=local --format {{.Name}},{{.Driver}}",
      "volume ls -q",
      "images --format {{.Repository}}:{{.Tag}}",
    ];
    const all = await Promise.all(lists.map((words) => this.docker(words)));
    return all.map((text) => text.split("\n").sort());
  }

  /** The engines whose `volumes` directory has files of this volume. */
  holdersOf(volume: string, skeinRoot = this.#lab.host(this.#host).stateDir): string[] {
    const roots = { Docker: join(this.#lab.host(this.#host).stateDir, "docker"), Skein: skeinRoot };
    return Object.entries(roots).flatMap(([engine, root]) => {
      try {
        return readdirSync(join(root, "volumes", volume, "_data")).length > 0 ? engine : [];
      } catch {
        return [];
      }
    });
  }
}
