/**
 * Encodes the control API's write calls as messages, so that a follower can forward them to the leader. Both directions
 * are defined here.
 */
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import {
  ServiceSlotSchema,
  type WriteRequest,
  WriteRequestSchema,
  type WriteResponse,
  WriteResponseSchema,
} from "#proto/skein/swarm/managers_pb.js";
import { type ErrorCode, errorCodes, messageOf, SkeinError } from "../../../../base/errors.ts";
import { grpcMessageOf } from "../../../../base/grpc/grpc.ts";
import type { ControlApi } from "../../../types.ts";
import { resultUnavailable } from "./errors.ts";

type Writes = Pick<
  ControlApi,
  | "catchUpWithLeader"
  | "updateCluster"
  | "setWireguardByDefault"
  | "updateNode"
  | "removeNode"
  | "createService"
  | "updateService"
  | "removeService"
  | "stopService"
  | "startService"
  | "restartService"
  | "runJob"
  | "stopJob"
  | "pinService"
  | "unpinService"
  | "releaseSlots"
  | "createVolumeMove"
  | "cancelVolumeMove"
  | "repinSlot"
  | "restoreOldCopy"
  | "removeTask"
  | "rebalance"
  | "createNetwork"
  | "removeNetwork"
  | "createSecret"
  | "updateSecret"
  | "removeSecret"
  | "putInternalSecret"
  | "createConfig"
  | "updateConfig"
  | "removeConfig"
>;
type WriteMethod = keyof Writes | "releaseSlot" | "holdSlot";

type SpecCase = Exclude<WriteRequest["spec"]["case"], undefined>;
type SpecOf<C extends SpecCase> = Extract<WriteRequest["spec"], { case: C }>["value"];

function specOf<C extends SpecCase>(request: WriteRequest, kind: C): SpecOf<C> {
  if (request.spec.case !== kind) throw new SkeinError("invalid", `a ${kind} spec is missing`);
  return request.spec.value as SpecOf<C>;
}

/** The leader's handler for each call. The id of the resulting object goes into the response. */
const perform: Record<WriteMethod, (control: Writes, request: WriteRequest) => Promise<unknown>> = {
  catchUpWithLeader: (control) => control.catchUpWithLeader(new AbortController().signal),
  updateCluster: (control, request) => {
    const [worker = false, manager = false, unlockKey = false] = request.flags;
    return control.updateCluster(request.version, specOf(request, "cluster"), { worker, manager, unlockKey });
  },
  setWireguardByDefault: (control, { flags }) => control.setWireguardByDefault(flags[0] ?? false),
  updateNode: (control, request) => control.updateNode(request.id, request.version, specOf(request, "node")),
  removeNode: (control, { flags, id }) => control.removeNode(id, flags[0] ?? false),
  createService: (control, request) => control.createService(specOf(request, "service")),
  updateService: (control, request) => {
    const { flags, id, version } = request;
    return control.updateService(id, version, specOf(request, "service"), flags[0] ?? false);
  },
  removeService: (control, { id }) => control.removeService(id),
  stopService: (control, { id, timeoutSeconds }) => control.stopService(id, timeoutSeconds),
  startService: (control, { id }) => control.startService(id),
  restartService: (control, { id, timeoutSeconds }) => control.restartService(id, timeoutSeconds),
  runJob: (control, { id }) => control.runJob(id),
  stopJob: (control, { id }) => control.stopJob(id),
  pinService: (control, { id, flags }) => control.pinService(id, flags[0]),
  unpinService: (control, { id }) => control.unpinService(id),
  releaseSlots: (control, { slots, flags }) => control.releaseSlots(slots, flags[0]),
  // These two are for one slot. A leader of 0.7 knows only them.
  releaseSlot: (control, { id, slot }) => control.releaseSlots([{ serviceId: id, slot }]),
  holdSlot: (control, { id, slot }) => control.releaseSlots([{ serviceId: id, slot }], true),
  createVolumeMove: (control, request) => control.createVolumeMove(specOf(request, "volumeMove")),
  cancelVolumeMove: (control, { id }) => control.cancelVolumeMove(id),
  repinSlot: (control, { id, slot, nodeId, flags }) =>
    control.repinSlot({ serviceId: id, slot, nodeId, force: flags[0] ?? false }),
  restoreOldCopy: (control, request) => control.restoreOldCopy(specOf(request, "volumeMove")),
  removeTask: (control, { id }) => control.removeTask(id),
  rebalance: (control) => control.rebalance(),
  createNetwork: (control, request) => control.createNetwork(specOf(request, "network")),
  removeNetwork: (control, { id }) => control.removeNetwork(id),
  createSecret: (control, request) => control.createSecret(specOf(request, "secret")),
  updateSecret: (control, request) => control.updateSecret(request.id, request.version, specOf(request, "secret")),
  removeSecret: (control, { id }) => control.removeSecret(id),
  putInternalSecret: (control, { id, spec, flags, version }) =>
    control.putInternalSecret(id, spec.case === "secret" ? spec.value.data : undefined, flags[0] ? version : undefined),
  createConfig: (control, request) => control.createConfig(specOf(request, "config")),
  updateConfig: (control, request) => control.updateConfig(request.id, request.version, specOf(request, "config")),
  removeConfig: (control, { id }) => control.removeConfig(id),
};

const hasId = (object: unknown): object is { id: string } =>
  typeof object === "object" && object !== null && "id" in object && typeof object.id === "string";

const isWrite = (method: string): method is WriteMethod => Object.hasOwn(perform, method);

/** Performs a forwarded write on the leader. Errors are returned in the response with their code and message. */
export async function performWrite(
  control: Writes,
  request: WriteRequest,
  revision: () => bigint,
): Promise<WriteResponse> {
  try {
    if (!isWrite(request.method)) throw new SkeinError("notImplemented", `unknown method ${request.method}`);
    const done = await perform[request.method](control, request);
    return create(WriteResponseSchema, { id: hasId(done) ? done.id : request.id, revision: revision() });
  } catch (error) {
    const known = error instanceof SkeinError ? error : undefined;
    const message = known ? messageOf(known) : grpcMessageOf(error);
    return create(WriteResponseSchema, {
      error: { code: known?.code ?? "internal", message, hint: known?.hint ?? "" },
    });
  }
}

const isCode = (text: string): text is ErrorCode => errorCodes.some((code) => code === text);

/** Reconstructs the error that the leader threw. */
export function writeError({ code, hint, message }: { code: string; message: string; hint: string }): SkeinError {
  return new SkeinError(isCode(code) ? code : "internal", message, hint ? { hint } : {});
}

/** The follower's side. `send` forwards a request to the leader and waits until its effect is visible locally. */
export function forwardedWrites(send: (request: WriteRequest) => Promise<string>, read: ControlApi): Writes {
  const request = (method: WriteMethod, fields: Omit<Partial<WriteRequest>, "$typeName"> = {}) =>
    send(create(WriteRequestSchema, { ...fields, method }));
  const object = async <T>(kind: string, id: Promise<string>, get: (id: string) => T | undefined): Promise<T> => {
    const found = get(await id);
    if (!found) throw resultUnavailable(`${kind} ${await id} was removed before it could be read`);
    return found;
  };
  const remove = async (method: WriteMethod, id: string): Promise<void> => {
    await request(method, { id });
  };
  return {
    catchUpWithLeader: async () => {
      await request("catchUpWithLeader");
    },
    updateCluster: async (version, value, { worker, manager, unlockKey }) => {
      const flags = [worker, manager, unlockKey];
      await request("updateCluster", { version, flags, spec: { case: "cluster", value } });
      return read.cluster();
    },
    setWireguardByDefault: async (isOn) => {
      await request("setWireguardByDefault", { flags: [isOn] });
    },
    updateNode: (id, version, value) =>
      object("node", request("updateNode", { id, version, spec: { case: "node", value } }), read.node),
    removeNode: async (id, force) => {
      await request("removeNode", { id, flags: [force] });
    },
    createService: (value) =>
      object("service", request("createService", { spec: { case: "service", value } }), read.service),
    updateService: (id, version, value, rollback) => {
      const sent = request("updateService", { id, version, flags: [rollback], spec: { case: "service", value } });
      return object("service", sent, read.service);
    },
    removeService: (id) => remove("removeService", id),
    stopService: async (id, timeoutSeconds) => {
      await request("stopService", { id, timeoutSeconds });
    },
    startService: async (id) => {
      await request("startService", { id });
    },
    restartService: async (id, timeoutSeconds) => {
      await request("restartService", { id, timeoutSeconds });
    },
    runJob: (id) => object("service", request("runJob", { id }), read.service),
    stopJob: (id) => object("service", request("stopJob", { id }), read.service),
    pinService: (id, multipleWriters = false) =>
      object("service", request("pinService", { id, flags: [multipleWriters] }), read.service),
    unpinService: (ref) => remove("unpinService", ref),
    releaseSlots: async (refs, hold = false) => {
      const slots = refs.map((ref) => create(ServiceSlotSchema, ref));
      const [only] = slots.length === 1 ? slots : [];
      if (only) await request(hold ? "holdSlot" : "releaseSlot", { id: only.serviceId, slot: only.slot });
      else await request("releaseSlots", { slots, flags: [hold] });
    },
    createVolumeMove: async (value) => {
      await request("createVolumeMove", { spec: { case: "volumeMove", value } });
    },
    cancelVolumeMove: (id) => remove("cancelVolumeMove", id),
    repinSlot: async ({ serviceId, slot, nodeId, force }) => {
      await request("repinSlot", { id: serviceId, slot, nodeId, flags: [force] });
    },
    restoreOldCopy: async (value) => {
      await request("restoreOldCopy", { spec: { case: "volumeMove", value } });
    },
    removeTask: (id) => remove("removeTask", id),
    rebalance: async () => {
      await request("rebalance");
    },
    createNetwork: (value) =>
      object("network", request("createNetwork", { spec: { case: "network", value } }), read.network),
    removeNetwork: (id) => remove("removeNetwork", id),
    createSecret: (value) =>
      object("secret", request("createSecret", { spec: { case: "secret", value } }), read.secret),
    updateSecret: (id, version, value) =>
      object("secret", request("updateSecret", { id, version, spec: { case: "secret", value } }), read.secret),
    removeSecret: (id) => remove("removeSecret", id),
    putInternalSecret: async (id, data, version) => {
      const spec = data && ({ case: "secret", value: create(SecretSpecSchema, { data }) } as const);
      const flags = [version !== undefined];
      await request("putInternalSecret", { id, version: version ?? 0n, flags, ...(spec && { spec }) });
    },
    createConfig: (value) =>
      object("config", request("createConfig", { spec: { case: "config", value } }), read.config),
    updateConfig: (id, version, value) =>
      object("config", request("updateConfig", { id, version, spec: { case: "config", value } }), read.config),
    removeConfig: (id) => remove("removeConfig", id),
  };
}
