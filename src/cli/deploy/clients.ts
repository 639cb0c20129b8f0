/**
 * Runs the Docker CLI with its Compose and Buildx plugins. It prefers the programs that are bundled with Skein's
 * release, and otherwise uses those that the user has installed.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { parseJsonIfValid, valueAt } from "../../base/collections/object.ts";
import { type EngineAddress, formatAddress } from "../../base/engine-client.ts";
import { invalid, SkeinError } from "../../base/errors.ts";
import type { SshAgent } from "../../base/net/ssh.ts";
import { bundledDir, compareVersions, locateProgram } from "../../base/process/programs.ts";
import { writeStderr } from "../output.ts";
import { CommandScratch } from "../scratch.ts";

const requirements = {
  "the docker command": { args: ["--version"], version: "27", packageName: "docker-ce-cli", bundledAs: "docker-cli" },
  "Docker Compose": {
    args: ["compose", "version"],
    version: "2.30",
    packageName: "docker-compose-plugin",
    bundledAs: "docker-compose",
  },
  "Docker Buildx": {
    args: ["buildx", "version"],
    version: "0.17",
    packageName: "docker-buildx-plugin",
    bundledAs: "docker-buildx",
  },
};

export interface ClientRun {
  readonly env?: NodeJS.ProcessEnv;
  readonly input?: string | undefined;
  /** Passes the output on to standard error while the client runs. */
  readonly showsProgress?: boolean;
  /** Marks a Compose command that uses no engine. */
  readonly isLocal?: boolean;
}

export class DockerClients implements Disposable {
  readonly #directory = new CommandScratch("skein-deploy-");
  /** A private directory, which may hold secrets. */
  readonly scratch = this.#directory.path;
  readonly #config = join(this.scratch, "config");
  readonly #sshRelay = join(this.scratch, "engine");
  readonly #ended = new AbortController();
  readonly #resources = this.#directory.resources;

  /**
   * Creates a configuration directory with the user's settings and credentials. Bundled plugins take precedence. Over
   * SSH, the clients and this process share one login to `target` until this object is disposed.
   */
  constructor(target: EngineAddress) {
    if (target.kind === "ssh") this.#relayTo(target.agent);
    this.#resources.defer(() => this.#ended.abort());
    const own = resolve(process.env.DOCKER_CONFIG || join(homedir(), ".docker"));
    const plugins = join(this.#config, "cli-plugins");
    mkdirSync(plugins, { recursive: true });
    linkMissing(join(bundledDir(), "cli-plugins"), plugins);
    linkMissing(join(own, "cli-plugins"), plugins);
    linkMissing(own, this.#config);
  }

  /** Serves the engine on a private socket. Given an `ssh://` address, a client would log in for each connection. */
  #relayTo(agent: SshAgent): void {
    this.#resources.use(agent.shareLogin(this.scratch));
    const relay = createServer({ allowHalfOpen: true }, (client) => {
      agent.closeIdleConnections();
      const engine = agent.createConnection();
      client.on("error", () => {}).on("close", () => engine.destroy());
      // A client that has only closed its input still reads. An empty write fails if it has closed both directions.
      client.on("end", () => client.writable && client.write(Buffer.alloc(0)));
      engine.on("error", (error) => writeStderr(`${error.message}\n`)).on("close", () => client.destroySoon());
      client.pipe(engine).pipe(client);
    });
    this.#resources.adopt(relay.listen(this.#sshRelay), () => relay.close());
  }

  async require(client: keyof typeof requirements): Promise<void> {
    const { args, version, packageName, bundledAs } = requirements[client];
    if (valueAt(readJson(join(bundledDir(), "versions.json")), [bundledAs])) return;
    const { stdout } = await this.run(args).catch(() => ({ stdout: "" }));
    const found = /\d+\.\d+[\d.]*/.exec(stdout)?.[0];
    // Some distributions' builds report no version, as "dev" or 0.0.0.
    const isUnnumbered = stdout !== "" && (found ?? "0.0.0") === "0.0.0";
    if (isUnnumbered || (found && compareVersions(found, version) >= 0)) return;
    throw new SkeinError("unavailable", `skein deploy needs ${client} ${version} or later; found ${found ?? "none"}`, {
      hint: `install Docker's package ${packageName}, Docker Desktop, or Skein's release package`,
    });
  }

  /** Runs `docker` with these arguments. If it fails, this throws with the client's error message. */
  async run(args: readonly string[], { env, input, showsProgress, isLocal }: ClientRun = {}) {
    const { signal } = this.#ended;
    // The docker command would start the plugin twice, and Compose needs nothing from it to read a project.
    const plugin = join(this.#config, "cli-plugins/docker-compose");
    const child =
      isLocal && existsSync(plugin)
        ? spawn(plugin, args.slice(1), { env: { ...(env ?? process.env), DOCKER_CONFIG: this.#config }, signal })
        : spawn(locateProgram("docker") ?? "docker", ["--config", this.#config, ...args], { env, signal });
    // Ignore a broken pipe, since the exit status reports the failure behind it.
    child.stdin.on("error", () => {}).end(input);
    const read = (stream: typeof child.stdout) => {
      if (!showsProgress) return text(stream);
      let shown = "";
      stream.setEncoding("utf8").on("data", (part: string) => {
        writeStderr(part.replace(/\r\n?/g, "\n"));
        if (stream === child.stdout) shown += part;
      });
      return once(stream, "end").then(() => shown);
    };
    const [stdout, stderr, [code]] = await Promise.all([read(child.stdout), read(child.stderr), once(child, "close")]);
    if (code !== 0) throw invalid(stderr.trim() || `docker ${args[0]} failed; its output is above`);
    return { stdout, stderr };
  }

  /** The environment in which the clients use this engine and its builder, whatever the current context is. */
  environmentFor(target: EngineAddress): NodeJS.ProcessEnv {
    const inherited = Object.entries(process.env).filter(([name]) => !/^DOCKER_(?:CONTEXT|TLS|CERT_PATH)/.test(name));
    const env = {
      ...Object.fromEntries(inherited),
      DOCKER_CONFIG: this.#config,
      DOCKER_HOST: target.kind === "ssh" ? `unix://${this.#sshRelay}` : formatAddress(target),
      BUILDX_BUILDER: "default",
      // An attestation contains a timestamp, so with one every build would produce a new image.
      BUILDX_NO_DEFAULT_ATTESTATIONS: "1",
    };
    if (target.kind !== "tcp") return env;
    if (target.certs) return { ...env, DOCKER_TLS_VERIFY: "1", DOCKER_CERT_PATH: target.certs };
    if (!target.tls) return env;
    for (const name of ["ca", "cert", "key"] as const) {
      const pem = target.tls[name];
      if (Buffer.isBuffer(pem)) this.writeFile(`${name}.pem`, pem);
    }
    const mode = target.tls.rejectUnauthorized ? "DOCKER_TLS_VERIFY" : "DOCKER_TLS";
    return { ...env, [mode]: "1", DOCKER_CERT_PATH: this.scratch };
  }

  /** Leaves a signal to the caller's own handler. */
  outlast(signal: NodeJS.Signals): void {
    this.#directory.outlast(signal);
  }

  /** Whether the user has logged in to this registry. */
  hasLogin(registry: string): boolean {
    const config = readJson(join(this.#config, "config.json"));
    const hosts = ["auths", "credHelpers"].flatMap((key) => Object.keys(valueAt(config, [key]) ?? {}));
    return hosts.some((host) => host.replace(/^https?:\/\/(?:index\.(?=docker\.io))?|\/.*/g, "") === registry);
  }

  writeFile(name: string, content: string | Buffer): string {
    const path = join(this.scratch, name);
    writeFileSync(path, content, { mode: 0o600 });
    return path;
  }

  [Symbol.dispose](): void {
    this.#directory[Symbol.dispose]();
  }
}

const readJson = (path: string): unknown =>
  existsSync(path) ? parseJsonIfValid(readFileSync(path, "utf8")) : undefined;

function linkMissing(from: string, to: string): void {
  const present = readdirSync(to);
  for (const name of existsSync(from) ? readdirSync(from) : []) {
    if (!present.includes(name)) symlinkSync(join(from, name), join(to, name));
  }
}
