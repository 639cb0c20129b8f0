/**
 * An etcd that is alone in its cluster takes the lead at once. By itself it waits, for one to two election timeouts, to hear
 * from a leader that cannot be, and with it waits whoever wants something of the swarm. What makes it campaign is the message by
 * which leaders hand over the lead: a member takes it from any other at its peers' port, and here it comes from its own host.
 */
import { readFileSync } from "node:fs";
import type { IncomingHttpHeaders } from "node:http";
import { request } from "node:https";
import { text } from "node:stream/consumers";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { type Clock, sleep } from "../../../base/time/clock.ts";
import { MANAGER_OU } from "../../ca/certificates.ts";
import type { TlsFiles } from "./tls-files.ts";

/** `raftpb.Message` of the type `MsgTimeoutNow`, without a term, so it holds in any. etcd 3.5 wants to see whom it is for. */
const campaign = (member: string): Uint8Array =>
  new BinaryWriter().tag(1, WireType.Varint).int32(14).tag(2, WireType.Varint).uint64(member).finish();
/** Older ones are refused, newer ones are not. */
const VERSION = "3.4.0";
const CLUSTER = "x-etcd-cluster-id";
const LOOK_MS = 10;
/** One that still applies its log by then elects itself. */
const PATIENCE_MS = 3_000;
const ANSWER_MS = 1_000;

export interface CampaignOptions {
  /** etcd's for its peers, on loopback. */
  readonly port: number;
  readonly tls: TlsFiles["paths"];
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/**
 * For one that is surely alone: while it reads its log it knows of as many members as there were at that time. Resolves when it was
 * told to campaign, or says that there are others. Rejects with the signal.
 */
export async function forceElection(options: CampaignOptions): Promise<void> {
  const { clock, signal } = options;
  const deadline = clock.steady() + PATIENCE_MS;
  while (clock.steady() < deadline) {
    try {
      const { headers, body } = await ask(options, "GET", "/members");
      const members: unknown = JSON.parse(body);
      // None as long as it reads its log.
      const count = Array.isArray(members) ? members.length : 0;
      // From the text: it has 64 bits.
      const id = /"id":(\d+)/.exec(body)?.[1];
      if (count === 1 && id) await ask(options, "POST", "/raft", { [CLUSTER]: headers[CLUSTER] }, campaign(id));
      if (count > 0) return;
    } catch {
      // Its port is not open yet.
    }
    await sleep(clock, LOOK_MS, signal);
  }
}

async function ask(
  { port, tls, signal }: CampaignOptions,
  method: string,
  path: string,
  headers: IncomingHttpHeaders = {},
  body?: Uint8Array,
): Promise<{ headers: IncomingHttpHeaders; body: string }> {
  const { promise, resolve, reject } = Promise.withResolvers<{ headers: IncomingHttpHeaders; body: string }>();
  const asked = request({
    ...{ method, path, host: "127.0.0.1", port, agent: false, signal, timeout: ANSWER_MS },
    headers: { "x-server-version": VERSION, "x-min-cluster-version": VERSION, ...headers },
    servername: MANAGER_OU,
    ...{ ca: readFileSync(tls.root), cert: readFileSync(tls.cert), key: readFileSync(tls.key) },
  });
  asked.once("timeout", () => asked.destroy(new Error("etcd does not answer")));
  asked.once("error", reject);
  asked.once("response", (answer) => {
    const { statusCode = 0 } = answer;
    text(answer).then((body) => {
      if (statusCode < 300) resolve({ headers: answer.headers, body });
      else reject(new Error(`etcd: ${statusCode} ${body}`));
    }, reject);
  });
  asked.end(body);
  return await promise;
}
