/**
 * Decides whether the proxy's network is encrypted. A firewall between the nodes often drops ESP or WireGuard, and a
 * network's encryption cannot be changed later, so each method is first tried on a temporary network.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../base/errors.ts";
import { shown } from "../../base/text.ts";
import { sleep } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { httpsCalls } from "../calls/https-calls.ts";
import { canEncrypt, encryptionNames, type RequiredEncryption } from "../manager/overlay/encryption.ts";
import { stateOf } from "../manager/tasks.ts";
import { hasFeature } from "../specs/features.ts";
import { nodeNameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import type { HttpsManager } from "./context.ts";
import { idleServiceSpec, proxyNetworkSpec } from "./proxy-spec.ts";

const PROBE_NAME = "skein-https-probe";
/** Includes the pull of the image. */
const START_TIMEOUT_MS = 120_000;
/** The nodes learn of each other's endpoints and keys within seconds. */
const PROBE_ROUNDS = 3;
const ROUND_MS = 3_000;
/** A node of a large swarm probes only a sample of its paths. */
const MIN_SAMPLE = 8;

/** Also removes what an interrupted command has left. */
async function removeProbe(control: ControlApi): Promise<void> {
  const service = control.named("service", PROBE_NAME);
  if (service) await control.removeService(service.id);
  const network = control.named("network", PROBE_NAME);
  if (network) await control.removeNetwork(network.id);
}

/** Returns why the method was not seen to work between all of the nodes. */
async function probe(manager: HttpsManager, method: RequiredEncryption, nodes: readonly Node[], image: string) {
  const { caller, clock, control, signal } = manager;
  const network = await control.createNetwork(proxyNetworkSpec(method, PROBE_NAME));
  const spec = idleServiceSpec(PROBE_NAME, image, network.id);
  await manager.pinImage(spec);
  const { id } = await control.createService(spec);
  const waiting = () => {
    const running = control.tasks().filter((task) => task.serviceId === id && stateOf(task) === TaskState.RUNNING);
    return nodes.filter((node) => !running.some(({ nodeId }) => nodeId === node.id));
  };
  await pollUntil(() => signal.aborted || waiting().length === 0, { clock, delayMs: 500, timeoutMs: START_TIMEOUT_MS });
  signal.throwIfAborted();
  if (waiting().length > 0) return `its probe did not start on ${shown(waiting().map(nodeNameOf))}`;
  const problemAt = async (node: Node): Promise<string | undefined> => {
    const paths = (await caller(node.id, signal)(httpsCalls.paths, {})).filter(
      ({ encryption }) => encryption === method,
    );
    const failing = paths.filter(({ state }) => state !== "ok").map(({ host }) => host);
    if (failing.length > 0) return `it does not pass between ${nodeNameOf(node)} and ${shown(failing)}`;
    return paths.length < Math.min(nodes.length - 1, MIN_SAMPLE)
      ? `${nodeNameOf(node)} did not find all nodes`
      : undefined;
  };
  let problem: string | undefined;
  for (let round = 0; round < PROBE_ROUNDS; round++) {
    await sleep(clock, ROUND_MS, signal);
    problem = (await Promise.all(nodes.map((node) => problemAt(node).catch(messageOf)))).find(Boolean);
    if (!problem) break;
  }
  return problem;
}

export async function chooseEncryption(
  manager: HttpsManager,
  image: string,
): Promise<{ encryption?: RequiredEncryption; reason: string }> {
  const { control } = manager;
  await removeProbe(control);
  const nodes = control.nodes().filter((node) => hasFeature(node, "https"));
  if (nodes.length < 2) return { reason: "there is no second node with which to try encryption" };
  const absent = nodes.filter(
    ({ spec, status }) =>
      status?.state !== NodeStatus_State.READY || spec?.availability !== NodeSpec_Availability.ACTIVE,
  );
  if (absent.length > 0)
    return { reason: `encryption cannot be tried on ${shown(absent.map(nodeNameOf))}, which takes no tasks` };
  const reasons: string[] = [];
  for (const method of ["wireguard", "esp"] as const) {
    const lacking = nodes.filter((node) => !canEncrypt(node, method)).map(nodeNameOf);
    const problem =
      lacking.length > 0
        ? `it is missing on ${shown(lacking)}`
        : await probe(manager, method, nodes, image).finally(() => removeProbe(control));
    if (!problem) return { encryption: method, reason: "" };
    reasons.push(`${encryptionNames[method]}: ${problem}`);
  }
  return { reason: reasons.join("; ") };
}
