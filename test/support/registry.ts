/** Runs Debian's docker-registry on a lab host, on loopback or on an address that other hosts can reach. */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { childrenOf, isAlive, processRef, signal, startDetached } from "../../src/base/process/process.ts";
import { inside } from "../../src/lab/host.ts";
import { runCommand } from "../../src/lab/process.ts";
import type { EngineHost } from "./engine.ts";
import { eventually } from "./wait.ts";

/** bcrypt of "secret". */
const secret = "$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a";

export interface TestRegistry extends AsyncDisposable {
  /** "localhost:5000", "10.78.0.11:5000" */
  readonly address: string;
  /** The path of a stored blob, so that a test can corrupt it. */
  readonly blob: (digest: string) => string;
  /** How many manifests were fetched, which is what Docker Hub limits. */
  readonly pulls: () => number;
}

/** With `password` only user "anna" with password "secret" may read and write. */
export async function startRegistry(
  host: Pick<EngineHost, "scratch" | "state">,
  port: number,
  options: { password?: boolean; address?: string } = {},
): Promise<TestRegistry> {
  const at = options.address ?? "127.0.0.1";
  const dir = join(host.scratch, `registry-${port}`);
  const files = join(dir, "data");
  mkdirSync(files, { recursive: true });
  writeFileSync(join(dir, "htpasswd"), `anna:${secret}\n`);
  const auth = options.password ? { auth: { htpasswd: { realm: "test", path: join(dir, "htpasswd") } } } : {};
  const config = {
    version: "0.1",
    log: { level: "warn" },
    storage: { filesystem: { rootdirectory: files }, delete: { enabled: true } },
    http: { addr: `${at}:${port}` },
    ...auth,
  };
  // JSON is YAML.
  writeFileSync(join(dir, "config.yml"), JSON.stringify(config));
  const address = options.address ? `${at}:${port}` : `localhost:${port}`;
  const outer = startDetached(
    inside(host.state, ["docker-registry", "serve", join(dir, "config.yml")]),
    join(dir, "log"),
  );
  await eventually("the registry responds", async () => {
    const { stdout } = await runCommand(
      inside(host.state, ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", `http://${at}:${port}/v2/`]),
    );
    return /^[24]/.test(stdout);
  });
  return {
    address,
    blob: (digest) => `${files}/docker/registry/v2/blobs/sha256/${digest.slice(7, 9)}/${digest.slice(7)}/data`,
    pulls: () => readFileSync(join(dir, "log"), "utf8").match(/"GET \S+\/manifests\//g)?.length ?? 0,
    async [Symbol.asyncDispose]() {
      // nsenter passes no signal on to its child, and exits after it.
      const [server] = isAlive(outer) ? childrenOf(outer.pid).map(processRef) : [];
      if (server) signal(server, "SIGKILL");
      // If a test has paused the registry, nsenter has stopped too, and does not continue with it.
      signal(outer, "SIGCONT");
      await eventually("the registry has exited", () => !isAlive(outer));
    },
  };
}
