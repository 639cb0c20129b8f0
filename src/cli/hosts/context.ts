/** Creates a Docker context for the swarm. It replaces none, and does not switch the current one. */
import { spawnSync } from "node:child_process";
import { conflict, errnoOf, unavailable } from "../../base/errors.ts";
import { locateProgram } from "../../base/process/programs.ts";

const DEFAULT_NAME = "skein";

export interface PlannedContext {
  readonly name: string;
  readonly address: string;
  readonly exists: boolean;
}

/** Returns undefined if docker is not installed. */
function dockerContext(...args: string[]): string | undefined {
  const command = ["--context", "default", "context", ...args];
  const { error, status, stdout, stderr } = spawnSync(locateProgram("docker") ?? "docker", command, {
    encoding: "utf8",
  });
  if (errnoOf(error) === "ENOENT") return undefined;
  if (status !== 0) throw unavailable(`failed to run docker context ${args[0]}: ${error?.message ?? stderr.trim()}`);
  return stdout;
}

/** `addresses` are those of the managers. Returns undefined without one, or if docker is not installed. */
export function planContext(addresses: readonly string[], wanted: string | undefined): PlannedContext | undefined {
  const listing = dockerContext("ls", "--format", "{{.Name}} {{.DockerEndpoint}}");
  const [first] = addresses;
  if (listing === undefined || first === undefined) return undefined;
  const contexts = listing
    .split("\n")
    .map((line) => line.split(" "))
    .map(([name = "", address = ""]) => ({ name, address }));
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
