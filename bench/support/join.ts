/** An in-process swarm node. It joins with a token and runs the real agent, with in-memory state. */
import { systemClock } from "../../src/base/time/clock.ts";
import { type Logger, nullLogger } from "../../src/base/log.ts";
import { Agent } from "../../src/swarm/agent/agent.ts";
import { Remotes } from "../../src/swarm/agent/remotes.ts";
import { issuerOf } from "../../src/swarm/ca/certificates.ts";
import { anonymousConnection, nodeConnection } from "../../src/swarm/ca/transport.ts";
import { downloadRoot, requestCertificate } from "../../src/swarm/node/certificate-client.ts";
import type { Executor } from "../../src/swarm/types.ts";

const common = { clock: systemClock, log: nullLogger, signal: new AbortController().signal };

export const rootOf = (addr: string, token: string): Promise<string> => downloadRoot(addr, token, common);

interface Joining {
  /** A manager's address. */
  readonly addr: string;
  readonly token: string;
  readonly rootPem: string;
  readonly log?: Logger;
  readonly heard?: (nodeId: string, sessionId: string) => void;
}

/** Resolves when the node has a session. */
export async function joinAs(executor: Executor, { addr, token, rootPem, log, heard }: Joining): Promise<Agent> {
  const { certPem, keyPem, nodeId } = await requestCertificate({
    rootPem,
    token,
    ...common,
    managerAddr: () => addr,
    connect: () => anonymousConnection(addr, rootPem),
  });
  const { subject, publicKey } = issuerOf(rootPem);
  const agent = new Agent({
    nodeId,
    executor,
    remotes: new Remotes([{ nodeId: "", addr }]),
    db: { load: () => [], unread: () => [], put: () => {}, delete: () => {} },
    clock: systemClock,
    log: log ?? nullLogger,
    onMessage: ({ sessionId }) => heard?.(nodeId, sessionId),
    connect: (to) => nodeConnection(to, { rootPem, certPem, keyPem }),
    tlsInfo: () => ({
      $typeName: "docker.swarmkit.v1.NodeTLSInfo",
      trustRoot: Buffer.from(rootPem),
      certIssuerSubject: subject,
      certIssuerPublicKey: publicKey,
    }),
  });
  await agent.start();
  await agent.registered;
  return agent;
}
