/** Random operations that leave a host as years of use do, and what a user can see of it. Operations may fail. */
import assert from "node:assert/strict";
import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { IDLE } from "../interop/support/takeover-host.ts";
import type { TestLab } from "../support/lab.ts";
import { random } from "../support/random.ts";
import { eventually } from "../support/wait.ts";

const BASE = "busybox:latest";
const FIXED_MAC = "02:aa:00:00:00:";
const SERVICE = ["--detach", "--no-resolve-image"];

export class UntidyHost {
  /** The commands so far, for the message of a failure. */
  readonly history: string[] = [];
  readonly #lab: TestLab;
  readonly #below: (count: number) => number;
  readonly #containers: string[] = [];
  readonly #images = [BASE];
  readonly #networks: string[] = [];
  readonly #volumes = ["data"];
  readonly #services: string[] = [];
  /** Two limits of docs/reference/takeover.md: a link's target is not renamed, and nothing is written below a mount point. */
  readonly #linked = new Set<string>();
  readonly #mountedVolumes = new Set<string>();
  #count = 0;

  constructor(lab: TestLab, seed: number) {
    this.#lab = lab;
    this.#below = random(seed);
  }

  async docker(...args: string[]): Promise<{ code: number; stdout: string }> {
    const { code, stdout } = await this.#lab.try("host", ...args);
    return { code, stdout: stdout.trim() };
  }

  async #do(...args: string[]): Promise<boolean> {
    const { code } = await this.docker(...args);
    this.history.push(`docker ${args.join(" ")}${code === 0 ? "" : " (failed)"}`);
    return code === 0;
  }

  #pick = <T>(items: readonly T[]): T => items[this.#below(Math.max(1, items.length))] as T;
  #name = (prefix: string): string => `${prefix}${++this.#count}`;
  #container = (): string => this.#pick(this.#containers) ?? "none";
  #network = (): string => this.#pick(this.#networks) ?? "bridge";
  #mac = (): string => `${FIXED_MAC}${(++this.#count % 256).toString(16).padStart(2, "0")}`;
  #path = (...names: string[]): string => join(this.#lab.host("host").stateDir, ...names);

  #plainVolume = (): string => this.#pick(this.#volumes.filter((name) => !this.#mountedVolumes.has(name)));

  #linkTarget(): string {
    const name = this.#container();
    this.#linked.add(name);
    return name;
  }

  #directory(): string {
    const dir = this.#path(this.#name("bound"));
    mkdirSync(dir);
    return dir;
  }

  readonly #options: (() => string[])[] = [
    () => ["-v", `${this.#pick(this.#volumes)}:/data/named`],
    () => ["--mount", `src=${this.#pick(this.#volumes)},dst=/data/mounted`],
    () => ["-v", "/data/anonymous"],
    () => ["-v", `${this.#directory()}:/data/bound`],
    () => ["-v", `${this.#path("docker/volumes", this.#name("stray"))}:/data/stray`],
    () => ["-v", `${this.#path("docker/volumes", this.#plainVolume(), "_data")}:/data/inside`],
    () => ["-v", `${this.#path("docker/volumes")}:/all:ro`],
    () => ["--volumes-from", this.#container()],
    () => ["--network", this.#network()],
    () => ["--network", this.#network(), "--network-alias", this.#name("alias")],
    () => ["--network", this.#pick(["host", "none", `container:${this.#container()}`])],
    () => ["--link", `${this.#linkTarget()}:linked`],
    () => ["--restart", this.#pick(["always", "unless-stopped", "on-failure:3"])],
    () => ["-p", this.#pick(["80", `${9000 + ++this.#count}:80`, `127.0.0.1:${9000 + ++this.#count}:53/udp`])],
    () => ["--memory", "64m", "--cpus", "0.5", "--pids-limit", "100"],
    () => ["-e", "A=b c", "--label", "empty=", "--hostname", this.#name("host"), "--workdir", "/tmp"],
    () => ["--tmpfs", "/cache:size=1m", "--ulimit", "nofile=512:1024", "--shm-size", "8m"],
    () => ["--cap-drop", "NET_RAW", "--add-host", "db:192.0.2.1", "--dns-search", "example.test"],
    () => ["--health-cmd", "true", "--health-interval", "5s", "--log-opt", "max-size=1m"],
    () => ["--device", "/dev/null:/dev/sink", "--security-opt", "no-new-privileges"],
    () => ["--rm"],
    () => ["--mac-address", this.#mac()],
    () => ["--security-opt", "systempaths=unconfined", "--stop-timeout", "0", "--init=false"],
  ];

  async #run(image = this.#pick(this.#images)): Promise<void> {
    const name = this.#name("c");
    const options = [...new Set(Array.from({ length: this.#below(5) }, () => this.#pick(this.#options)))];
    const write = `for dir in /data/* /etc; do [ -e $dir/${name} ] || echo ${name} >$dir/${name}; done`;
    const [verb, script] = this.#pick([
      ...Array.from({ length: 4 }, () => [["run", "-d"], `${write}; ${IDLE}`] as const),
      [["run"], `${write}; exit 3`] as const,
      [["create"], IDLE] as const,
    ]);
    const given = options.flatMap((option) => option()).filter((word) => word !== "--rm" || verb.length > 1);
    // A container that keeps exiting has no state to compare.
    const args = given.filter((word, at) => verb.length > 1 || ![word, given[at - 1]].includes("--restart"));
    await this.#do(...verb, "--name", name, ...args, image, "sh", "-c", script);
    this.#containers.push(name);
  }

  async #add(names: string[], name: string, ...args: string[]): Promise<void> {
    if (await this.#do(...args)) names.push(name);
  }

  #createService(): Promise<void> {
    const name = this.#name("s");
    const options = this.#pick([
      // All services run one program, so a second one on a volume would otherwise wait for the first.
      ["--mount", `src=${this.#pick(this.#volumes)},dst=/data/named`, "--label", "skein.placement.writers=multiple"],
      ["--mode", "global", "--env", "A=b"],
      ["--replicas", "0"],
      ["--replicas", "2", "--container-label", "a=b"],
    ]);
    const timing = ["--restart-delay", "1s", "--update-monitor", "100ms"];
    const command = [this.#pick(this.#images), "sh", "-c", IDLE];
    return this.#add(
      this.#services,
      name,
      "service",
      "create",
      ...SERVICE,
      "--name",
      name,
      ...timing,
      ...options,
      ...command,
    );
  }

  /** It has one writer, as by default, so it gets a volume of its own and is never scaled. */
  #createDatabase(): Promise<boolean> {
    const name = this.#name("db");
    const options = ["--name", name, "--restart-delay", "1s", "--mount", `src=${name},dst=/data/named`];
    return this.#do("service", "create", ...SERVICE, ...options, BASE, "sh", "-c", IDLE);
  }

  /** The image has the task's labels, and so has the container. */
  async #runCommittedTask(): Promise<void> {
    await this.#createService();
    await this.settled();
    const [task] = (await this.docker("ps", "-q", "-f", "is-task=true")).stdout.split("\n");
    const tag = `${this.#name("snapshot")}:latest`;
    if (task && (await this.#do("commit", task, tag))) await this.#run(tag);
  }

  async #runWithSecondMac(): Promise<void> {
    const [name, first, second] = [this.#name("c"), this.#name("n"), this.#name("n")];
    for (const network of [first, second]) await this.#add(this.#networks, network, "network", "create", network);
    const networks = ["--network", first, "--network", `name=${second},mac-address=${this.#mac()}`];
    await this.#add(this.#containers, name, "run", "-d", "--name", name, ...networks, BASE, "sh", "-c", IDLE);
  }

  readonly #operations: (() => Promise<unknown>)[] = [
    ...Array.from({ length: 7 }, () => () => this.#run()),
    () => this.#do(this.#pick(["stop", "pause", "restart", "start"]), this.#container()),
    () => this.#runCommittedTask(),
    () => this.#runWithSecondMac(),
    () => this.#do("rm", "-f", this.#container()),
    () => this.#do("update", "--memory", "96m", "--memory-swap", "128m", this.#container()),
    () => {
      const name = this.#name("renamed");
      const old = this.#pick(this.#containers.filter((other) => !this.#linked.has(other))) ?? "none";
      return this.#add(this.#containers, name, "rename", old, name);
    },
    ...Array.from({ length: 2 }, () => () => {
      const tag = this.#pick(["app:1", "app:2", `${this.#name("image")}:latest`]);
      return this.#add(this.#images, tag, "commit", this.#container(), tag);
    }),
    () => this.#add(this.#images, "app:1", "tag", this.#pick(this.#images), "app:1"),
    () => this.#do("rmi", ...this.#pick([[], ["-f"]]), this.#pick(this.#images.slice(1)) ?? "none"),
    ...Array.from({ length: 2 }, () => () => {
      const name = this.#name("n");
      const subnet = ["--subnet", `172.30.${this.#count}.0/24`];
      const options = this.#pick([[], subnet, ["--internal", "--label", "a=b"], ["-d", "overlay", "--attachable"]]);
      return this.#add(this.#networks, name, "network", "create", ...options, name);
    }),
    () => this.#do("network", "connect", ...this.#pick([[], ["--alias", "other"]]), this.#network(), this.#container()),
    () => this.#do("network", "disconnect", this.#network(), this.#container()),
    () => this.#do("network", "rm", this.#network()),
    ...Array.from({ length: 2 }, () => () => {
      const name = this.#name("v");
      const bind = (device: string) => ["-o", "type=none", "-o", "o=bind", "-o", `device=${device}`];
      const options = this.#pick([() => [], () => ["--label", "a=b"], () => bind(this.#directory())])();
      if (options.includes("o=bind")) this.#mountedVolumes.add(name);
      return this.#add(this.#volumes, name, "volume", "create", ...options, name);
    }),
    ...Array.from({ length: 2 }, () => () => this.#createService()),
    () => this.#createDatabase(),
    () => this.#do("service", "scale", "--detach", `${this.#pick(this.#services)}=${this.#below(3)}`),
    () => this.#do("service", "update", ...SERVICE, "--force", this.#pick(this.#services) ?? "none"),
    () => this.#do("service", "rm", this.#pick(this.#services) ?? "none"),
  ];

  /** Each leaves something that a takeover must not pass over. */
  readonly #traps: (() => Promise<unknown>)[] = [
    () =>
      this.#do("create", "--name", this.#name("c"), "--log-driver", "awslogs", "--log-opt", "awslogs-group=g", BASE),
    async () => {
      const dir = this.#directory();
      await this.#do(
        "run",
        "-d",
        "--name",
        this.#name("c"),
        "--mount",
        `type=bind,src=${dir},dst=/gone`,
        BASE,
        "sh",
        "-c",
        IDLE,
      );
      rmSync(dir, { recursive: true });
    },
    () => {
      const script = `touch /rows/1; ${IDLE}`;
      return this.#do(
        "service",
        "create",
        ...SERVICE,
        "--name",
        this.#name("s"),
        "--mount",
        "dst=/rows",
        BASE,
        "sh",
        "-c",
        script,
      );
    },
  ];

  async operate(count: number, withTraps: boolean): Promise<void> {
    for (let done = 0; done < count; done++) await this.#pick(this.#operations)();
    if (withTraps && this.#below(8) === 0) await this.#pick(this.#traps)();
    await this.settled();
  }

  /** Waits for the tasks of every service whose image exists. */
  async settled(): Promise<void> {
    await eventually("the services have their tasks", async () => {
      const lines = (await this.docker("service", "ls", "--format", "{{.Name}} {{.Image}} {{.Replicas}}")).stdout;
      for (const [name = "", image = "", replicas = ""] of lines
        .split("\n")
        .filter(Boolean)
        .map((line) => line.split(" "))) {
        if ((await this.docker("image", "inspect", image)).code !== 0) continue;
        const update = await this.docker("service", "inspect", "-f", "{{with .UpdateStatus}}{{.State}}{{end}}", name);
        const running = await this.docker(
          "ps",
          "-q",
          "-f",
          "is-task=true",
          "-f",
          `label=com.docker.swarm.service.name=${name}`,
        );
        const count = running.stdout.split("\n").filter(Boolean).length;
        if (replicas !== `${count}/${count}` || update.stdout === "updating")
          assert.fail(
            [
              `${name}: ${replicas} ${update.stdout}`,
              (await this.docker("service", "ps", "--no-trunc", name)).stdout,
              (await this.docker("ps", "-a", "-f", "is-task=true")).stdout,
              ...this.history,
            ].join("\n"),
          );
      }
      return true;
    });
  }

  /** What the CLI shows, and the files that each container has. It uses no code of the takeover. */
  async observe(): Promise<Record<string, string>> {
    const lines = async (...args: string[]) => (await this.docker(...args)).stdout.split("\n").filter(Boolean).sort();
    const seen: Record<string, string> = {
      networks: (await lines("network", "ls", "--format", "{{.Name}} {{.Driver}} {{.Internal}}")).join(),
      services: (await lines("service", "ls", "--format", "{{.ID}} {{.Name}} {{.Mode}} {{.Image}}")).join(),
    };
    for (const tag of await lines("images", "--format", "{{.Repository}}:{{.Tag}}"))
      if (!tag.includes("<")) seen[`image ${tag}`] = "present";
    const shown = "{{.State.Running}} {{.State.Paused}} {{.HostConfig.RestartPolicy.Name}} {{.HostConfig.Memory}}";
    const format = `${shown} {{range $name, $_ := .NetworkSettings.Networks}}{{$name}},{{end}}`;
    const names = await lines("ps", "-a", "--format", "{{.Names}}");
    for (const name of names.filter((one) => !one.includes("."))) {
      seen[name] = (await this.docker("inspect", "-f", format, name)).stdout.replace(/^(\w+ \w+) {2}/, "$1 no ");
      const { stdout: macs } = await this.docker("exec", name, "sh", "-c", "cat /sys/class/net/*/address");
      seen[`${name} MAC`] = macs
        .split("\n")
        .filter((mac) => mac.startsWith(FIXED_MAC))
        .sort()
        .join();
      for (const dir of ["/data", "/etc"]) {
        // The names of the files that containers have written are in the headers of the archive.
        const archive = (await this.docker("cp", `${name}:${dir}`, "-")).stdout;
        seen[`${name} ${dir}`] = [...new Set(archive.match(/(data\/\w+|etc)\/c\d+/g))].sort().join();
      }
    }
    return seen;
  }
}
