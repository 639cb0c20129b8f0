/** A manager's requests to a node's `/skein/v1/transfers` routes, and the JSON of those routes. */
import * as z from "zod";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { transferSteps, type VolumeTransfers } from "./transfers.ts";

const TIMEOUT_MS = 30_000;
/** For requests that read, flush or delete every file. */
const LONG_TIMEOUT_MS = 600_000;

const labels = z.record(z.string(), z.string());
const ref = z.object({ id: z.string(), volumes: z.array(z.string()) });
const role = z.enum(["source", "target"]);
const outcome = z.enum(["aborted", "committed"]);
const dataId = z.string().min(1).max(64);
const identity = z.object({ name: z.string().max(255), dataId, generation: z.uint32() });

export const identitySet = z.object({ swarm: z.string(), volumes: z.array(identity).readonly() });

export const stepRequest = z.object({ id: z.string(), volume: z.string(), step: z.enum(transferSteps) });

/** The body of each `POST`. */
export const transferRequests = {
  survey: z.object({ volumes: z.array(z.string()), measure: z.boolean() }),
  prepare: ref.extend({
    sourceNodeId: z.string(),
    labels: z.record(z.string(), labels),
    oldCopyId: z.string().exactOptional(),
  }),
  copy: ref.extend({
    pass: z.number().int(),
    targetNodeId: z.string(),
    isFinal: z.boolean(),
    verify: z.enum(["quick", "full"]),
  }),
  receive: stepRequest.extend({ sourceNodeId: z.string(), managerId: z.string(), token: z.string() }),
  seal: ref,
  end: ref.extend({ outcome, role, movedTo: z.string(), identities: identitySet.exactOptional() }),
  syncCopies: z.object({
    swarm: z.string().min(1),
    identify: z.array(
      z.object({
        name: z.string(),
        dataId: dataId.exactOptional(),
        generation: z.uint32().exactOptional(),
        replaces: dataId.exactOptional(),
      }),
    ),
    supersede: z.array(z.object({ movedTo: z.string(), volumes: z.array(identity) })),
  }),
};

const nodeSurvey = z.object({
  freeBytes: z.number(),
  volumes: z.array(
    z.object({
      name: z.string(),
      state: z.enum(["missing", "present", "sealed", "tombstone"]),
      bytes: z.number(),
      files: z.number(),
      labels,
      users: z.array(z.object({ container: z.string(), taskId: z.string(), isRunning: z.boolean() })),
      obstacles: z.array(z.string()),
    }),
  ),
});
const passStatus = z.object({
  state: z.enum(["running", "done", "failed"]),
  bytes: z.number(),
  elapsedMs: z.number(),
  error: z.string().exactOptional(),
});
const unfinished = z.array(ref.extend({ role, peerNodeId: z.string() }));
export const oldCopiesResponse = z.array(
  z.object({
    id: z.string(),
    volume: z.string(),
    bytes: z.number(),
    movedAt: z.string(),
    movedTo: z.string(),
    path: z.string().exactOptional(),
    dataId: z.string().exactOptional(),
    generation: z.number().exactOptional(),
  }),
);
const copies = z.array(identity.extend({ tombstone: z.boolean(), sealed: z.boolean() }));
const nothing = z.unknown().transform(() => {});

async function ask<T>(
  node: EngineAddress,
  signal: AbortSignal | undefined,
  request: { method?: "GET" | "DELETE"; route: string; body?: object; isLong?: boolean },
  response: z.ZodType<T>,
): Promise<T> {
  const { method = "POST", route, body, isLong } = request;
  const timeoutMs = isLong ? LONG_TIMEOUT_MS : TIMEOUT_MS;
  return response.parse(await call(node, { method, path: `/skein/v1/transfers${route}`, body, signal, timeoutMs }));
}

/** Calls a node through its reverse tunnel. */
export const remoteTransfers = (node: EngineAddress, signal?: AbortSignal): VolumeTransfers => ({
  survey: (volumes, { measure }) =>
    ask(node, signal, { route: "/survey", body: { volumes, measure }, isLong: measure }, nodeSurvey),
  prepare: (body) => ask(node, signal, { route: "/prepare", body }, nothing),
  copy: (body) => ask(node, signal, { route: "/copy", body }, passStatus),
  seal: (body) => ask(node, signal, { route: "/seal", body, isLong: true }, nothing),
  end: async (body) => (await ask(node, signal, { route: "/end", body }, z.object({ outcome }))).outcome,
  unfinished: () => ask(node, signal, { method: "GET", route: "" }, unfinished),
  syncCopies: (body) => ask(node, signal, { route: "/copies", body }, copies),
  oldCopies: () => ask(node, signal, { method: "GET", route: "/old-copies", isLong: true }, oldCopiesResponse),
  removeOldCopy(id, volume) {
    const route = `/old-copies/${encodeURIComponent(id)}/${encodeURIComponent(volume)}`;
    return ask(node, signal, { method: "DELETE", route, isLong: true }, nothing);
  },
});

/** Resolves when the target has connected to the manager with the token. */
export const askToReceive = (
  node: EngineAddress,
  body: z.infer<typeof transferRequests.receive>,
  signal: AbortSignal,
) => ask(node, signal, { route: "/receive", body }, nothing);
