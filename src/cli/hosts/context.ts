/** Reads and writes the Docker contexts of this machine. It never switches the current one. */
import { spawnSync } from "node:child_process";
import { conflict, errnoOf, unavailable } from "../../base/errors.ts";
import { locateProgram } from "../../base/process/programs.ts";

const DEFAULT_NAME = "skein";

export interface PlannedContext {
  readonly name: string;
  readonly address: string;
  readonly exists: boolean;
}

const dockerProgram = (): string => locateProgram("docker") ?? "docker";
/** With `DOCKER_HOST`, the context `default` would have that address. */
const withoutEngine = (): NodeJS.ProcessEnv => ({ ...process.env, DOCKER_HOST: "" });

/** Returns undefined if docker is not installed. */
function dockerContext(...args: string[]): string | undefined {
  const command = ["--context", "default", "context", ...args];
  const { error, status, stdout, stderr } = spawnSync(dockerProgram(), command, {
    env: withoutEngine(),
    encoding: "utf8",
  });
  if (errnoOf(error) === "ENOENT") return undefined;
  if (status !== 0) throw unavailable(`failed to run docker context ${args[0]}: ${error?.message ?? stderr.trim()}`);
  return stdout;
}

function listContexts(): { name: string; address: string }[] | undefined {
  return dockerContext("ls", "--format", "{{.Name}} {{.DockerEndpoint}}")
    ?.split("\n")
    .map((line) => line.split(" "))
    .map(([name = "", address = ""]) => ({ name, address }));
}

/** Finds a context whose engine runs on this machine, such as Colima's or Docker Desktop's. `preferred` is tried first. */
export function localContext(preferred: string): string | undefined {
  const responds = (name: string) =>
    spawnSync(dockerProgram(), ["--context", name, "version"], { env: withoutEngine() }).status === 0;
  return listContexts()
    ?.filter(({ address }) => address.startsWith("unix://"))
    .map(({ name }) => name)
    .sort((a, b) => +(b === preferred) - +(a === preferred))
    .find(responds);
}

export const contextsLeadingTo = (wanted: string): string[] =>
  (listContexts() ?? []).filter(({ address }) => address === wanted).map(({ name }) => name);

export function redirectContext(name: string, address: string): void {
  dockerContext("update", "--docker", `host=${address}`, "--", name);
}

/** `addresses` are those of the managers. Returns undefined without one, or if docker is not installed. */
export function planContext(addresses: readonly string[], wanted: string | undefined): PlannedContext | undefined {
  const contexts = listContexts();
  const [first] = addresses;
  if (contexts === undefined || first === undefined) return undefined;
  const found = contexts.find(
    ({ name, address }) => name !== "default" && name === (wanted ?? name) && addresses.includes(address),
  );
  if (found) return { ...found, exists: true };
  const isTaken = (candidate: string) => contexts.some(({ name }) => name === candidate);
  if (wanted !== undefined && isTaken(wanted))
    throw conflict(
      `the Docker context ${wanted} leads to another engine. To extend its swarm, use --context ${wanted}; otherwise choose another --context-name`,
    );
  let name = wanted ?? DEFAULT_NAME;
  for (let number = 2; isTaken(name); number++) name = `${DEFAULT_NAME}-${number}`;
  return { name, address: first, exists: false };
}

export function createDockerContext({ name, address }: PlannedContext): void {
  dockerContext("create", "--description", "Skein swarm", "--docker", `host=${address}`, "--", name);
}
