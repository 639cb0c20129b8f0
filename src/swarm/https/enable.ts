/** `skein https enable` and `disable`. Any manager runs them, and repeating one completes it. */
import { generateKeyPairSync } from "node:crypto";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, PortConfig_Protocol } from "#proto/docker/swarmkit/types_pb.js";
import { conflict, invalid, messageOf } from "../../base/errors.ts";
import { isImageReference } from "../../base/image-reference.ts";
import { HTTPS_PROXY, isProxyNetwork } from "../../base/net/https-labels.ts";
import { shown } from "../../base/text.ts";
import { httpsCalls } from "../calls/https-calls.ts";
import { requiredEncryptionOf } from "../manager/deciding/overlay/encryption.ts";
import { meets, parseConstraints } from "../manager/deciding/records/constraints.ts";
import { networkIdsOf } from "../policy/specs.ts";
import { hasFeature } from "../specs/features.ts";
import { isIngress } from "../specs/ingress.ts";
import { nameOf, nodeNameOf } from "../status/names.ts";
import { versionOf } from "../store/objects.ts";
import type { ControlApi } from "../types.ts";
import type { HttpsManager } from "./context.ts";
import { chooseEncryption } from "./encryption.ts";
import { type GivenOptions, mergedOptions } from "./options.ts";
import { attemptsAt, isRateLimited } from "./orders.ts";
import { DEFAULT_PROXY_IMAGE, proxyNetworkSpec, proxyPublishedPorts, proxyServiceSpec } from "./proxy-spec.ts";
import {
  domainRecordName,
  domainRecords,
  encodeRecord,
  type HttpsSettings,
  httpsSettings,
  SETTINGS_RECORD,
} from "./records.ts";
import { domainClaims } from "./sites.ts";
import type { HttpsEnabled, HttpsPlan } from "./types.ts";

/** The proxy's service, if `enable` has created it. */
const proxyService = (control: ControlApi) => control.service(httpsSettings(control)?.serviceId ?? "");

/** The nodes that a constraint keeps the proxy off, because its task would be pending there for ever. */
const unfitNodes = (control: ControlApi): Node[] =>
  control
    .nodes()
    .filter((node) => node.description && !(hasFeature(node, "https") && hasFeature(node, "network-policy")));

function checkSwarm(control: ControlApi): void {
  if (!control.networks().some(isIngress)) throw conflict("HTTPS needs the ingress network, which has been removed");
  const network = control.named("network", HTTPS_PROXY);
  if (network && !isProxyNetwork(network.spec?.annotations?.labels))
    throw conflict(`a network named ${HTTPS_PROXY} exists, and is not the proxy's; remove it first`);
  for (const service of control.services().filter(({ id }) => id !== proxyService(control)?.id)) {
    if (nameOf(service) === HTTPS_PROXY)
      throw conflict(`a service named ${HTTPS_PROXY} exists, and is not recorded as the proxy; remove it first`);
    const taken = [...(service.spec?.endpoint?.ports ?? []), ...(service.endpoint?.ports ?? [])].find(
      ({ protocol, publishedPort }) =>
        protocol === PortConfig_Protocol.TCP && proxyPublishedPorts.includes(publishedPort),
    );
    if (taken)
      throw conflict(`the proxy needs port ${taken.publishedPort}, which service ${nameOf(service)} publishes`);
  }
}

/** A global service that no node can run counts as converged, so nothing later would notice that every site is down. */
function checkConstraints(control: ControlApi, constraints: readonly string[]): void {
  if (constraints.length === 0) return;
  const parsed = parseConstraints(constraints);
  const unfit = new Set(unfitNodes(control).map(({ id }) => id));
  const canRun = (node: Node) =>
    node.status?.state === NodeStatus_State.READY &&
    node.spec?.availability === NodeSpec_Availability.ACTIVE &&
    !unfit.has(node.id) &&
    meets(node, parsed);
  if (control.nodes().some(canRun)) return;
  throw conflict(
    `no ready and active node that can run the proxy meets ${constraints.join(", ")}; change a node or the constraints, or remove them with --constraint ""`,
  );
}

/** The routing mesh would take the ports from whatever has them on a host. Returns a warning if the node was not checked. */
async function checkPorts({ caller, accepts, signal }: HttpsManager, node: Node): Promise<string[]> {
  const name = nodeNameOf(node);
  const refuse = (port: number, holder: string) =>
    conflict(`the proxy needs port ${port} on every node, but ${holder} has it on ${name}`);
  if (node.status?.state !== NodeStatus_State.READY)
    return [`node ${name} is not ready, so it was not checked for programs on ports 80 and 443`];
  if (!hasFeature(node, "https")) {
    for (const port of proxyPublishedPorts) if (await accepts(node.status.addr, port)) throw refuse(port, "a program");
    return [];
  }
  const [held] = await caller(node.id, signal)(httpsCalls.portHolders, {}).catch((error) => {
    throw conflict(`failed to check ports 80 and 443 on ${name}: ${messageOf(error)}`);
  });
  if (held) throw refuse(held.port, held.holder);
  return [];
}

/** Throws if HTTPS cannot be enabled. It changes nothing. */
export async function planHttps(manager: HttpsManager, given: GivenOptions): Promise<HttpsPlan> {
  const { control } = manager;
  const stored = httpsSettings(control);
  const options = mergedOptions(stored, given);
  checkSwarm(control);
  checkConstraints(control, options.constraints);
  const isUpdate = proxyService(control) !== undefined;
  // An update takes no port, and must stay possible while a node is in trouble.
  const warnings = isUpdate ? [] : (await Promise.all(control.nodes().map((node) => checkPorts(manager, node)))).flat();
  const unfit = unfitNodes(control).map(nodeNameOf);
  if (unfit.length > 0) {
    warnings.push(
      `no proxy and no task with a domain runs on ${shown(unfit)}, for lack of Skein or of network policy; repeat this command once that has changed`,
    );
  }
  const directory = await manager.readDirectory(options);
  if (typeof directory === "string") {
    const failure = `failed to read the CA's terms from ${options.directory}: ${directory}`;
    if (stored && (stored.directory !== options.directory || stored.directoryCa !== options.directoryCa))
      throw invalid(`${failure}; the CA was not changed`);
    warnings.push(failure);
  } else if (directory.externalAccountRequired)
    throw invalid("this CA needs an external account binding, which is not supported");
  const terms = typeof directory === "string" ? "" : (directory.termsOfService ?? "");
  return { options, image: options.image || DEFAULT_PROXY_IMAGE, isUpdate, terms, warnings };
}

const newAccountKey = (): string =>
  String(generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "sec1", format: "pem" }));

/** Changes the settings, unless another request has done so meanwhile. */
async function changeSettings(control: ControlApi, change: (stored?: HttpsSettings) => HttpsSettings): Promise<void> {
  const version = control.internalSecrets(SETTINGS_RECORD)[0]?.version ?? 0n;
  const stored = httpsSettings(control);
  if (version !== 0n && !stored) throw conflict("the stored HTTPS settings cannot be read by this version of Skein");
  await control.putInternalSecret(SETTINGS_RECORD, encodeRecord(change(stored)), version);
}

/** Ends the delays after failed orders, for a user who has removed their cause. Returns warnings. */
async function retryFailedOrders({ control, clock }: HttpsManager, directory: string): Promise<string[]> {
  const warnings: string[] = [];
  for (const { domain } of domainClaims(control).filter(({ record }) => record.attempts?.error)) {
    // The leader may store a certificate meanwhile, so the write depends on the version that was read.
    const name = domainRecordName(domain);
    const version = control.internalSecrets(name).find((secret) => secret.name === name)?.version;
    const record = domainRecords(control).get(domain);
    const attempts = attemptsAt(record ?? {}, directory);
    if (!attempts.error) continue;
    if (isRateLimited(attempts, clock.now())) {
      const end = new Date(attempts.limitedUntil ?? 0).toISOString().slice(0, 16);
      warnings.push(`the order for ${domain} is not repeated before the CA's rate limit ends at ${end}Z`);
      continue;
    }
    const ended = { ...record, attempts: { ...attempts, nextAt: 0, nextBlindAt: 0 } };
    await control
      .putInternalSecret(name, encodeRecord(ended), version)
      .catch((error) => warnings.push(`the order for ${domain} is not repeated now: ${messageOf(error)}`));
  }
  return warnings;
}

/** `digest` is the current one of the image's tag, if a registry has it. With it, repeating the command updates HAProxy. */
export async function enableHttps(manager: HttpsManager, given: GivenOptions, digest: string): Promise<HttpsEnabled> {
  const { control } = manager;
  const { options, image: tag } = await planHttps(manager, given);
  const image = digest === "" || tag.includes("@") ? tag : `${tag}@${digest}`;
  if (!isImageReference(image)) throw invalid(`invalid digest ${JSON.stringify(digest)}`);
  let network = control.named("network", HTTPS_PROXY);
  let reason = "it was created that way";
  if (!network) {
    const choice = await chooseEncryption(manager);
    reason = choice.reason;
    network = await control.createNetwork(proxyNetworkSpec(choice.encryption));
  }
  const exclusions = unfitNodes(control).map(({ id }) => `node.id!=${id}`);
  const spec = proxyServiceSpec(image, [...options.constraints, ...exclusions], network.id);
  const existing = proxyService(control);
  const warnings = await manager.pinImage(spec, existing);
  const { id: serviceId } = existing
    ? await control.updateService(existing.id, versionOf(existing), spec, false)
    : await control.createService(spec);
  await changeSettings(control, (stored) => ({
    ...stored,
    ...options,
    constraints: [...options.constraints],
    trustedProxies: [...options.trustedProxies],
    accountKey: stored?.accountKey ?? newAccountKey(),
    serviceId,
  }));
  warnings.push(...(await retryFailedOrders(manager, options.directory)));
  const encryption = requiredEncryptionOf(network.spec) ?? "none";
  return { serviceId, encryption, reason: encryption === "none" ? reason : "", warnings };
}

/** Removes the proxy, and its network unless a service is on it. The account and the certificates stay. */
export async function disableHttps(control: ControlApi): Promise<void> {
  const stored = httpsSettings(control);
  if (!stored) return;
  if (proxyService(control)) await control.removeService(stored.serviceId);
  await changeSettings(control, (current = stored) => ({ ...current, serviceId: "" }));
  const network = control.named("network", HTTPS_PROXY);
  if (!network || !isProxyNetwork(network.spec?.annotations?.labels)) return;
  const isUsed = control
    .services()
    .some(({ spec, previousSpec }) =>
      [spec, previousSpec].some((version) => networkIdsOf(version).includes(network.id)),
    );
  if (!isUsed) await control.removeNetwork(network.id);
}
