/** The user's and the visitors' side of the HTTPS tests. */
import assert from "node:assert/strict";
import type { IncomingMessage } from "node:http";
import { type RequestOptions, request } from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { TLSSocket } from "node:tls";
import { packageRoot } from "../../../src/base/installation.ts";
import { type ProcessOutput, runCommand } from "../../../src/lab/process.ts";
import type { TestLab } from "../lab.ts";
import { despiteErrors, eventually, HANG_TIMEOUT_MS } from "../wait.ts";

export const trySkein = (lab: TestLab, host: string, ...args: string[]): Promise<ProcessOutput> =>
  runCommand([join(packageRoot, "bin/skein"), "--host", `unix://${lab.host(host).socket}`, ...args], {
    timeoutMs: 3 * HANG_TIMEOUT_MS,
  });

export async function skeinOk(lab: TestLab, host: string, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await trySkein(lab, host, ...args);
  assert.equal(code, 0, `skein ${args.join(" ")}\n${stdout}${stderr}${lab.warnings().join("\n")}`);
  return stdout;
}

/** Visits the lab's nodes, and verifies their certificates against `roots`. */
export class Visitor {
  readonly roots: string[];
  defaults: RequestOptions = {};
  readonly #lab: TestLab;

  constructor(lab: TestLab, ...roots: string[]) {
    this.#lab = lab;
    this.roots = roots;
  }

  options(node: string, domain: string, more: RequestOptions = {}): RequestOptions {
    const headers = { host: domain, ...more.headers };
    return {
      host: this.#lab.host(node).address,
      servername: domain,
      ca: this.roots,
      agent: false,
      ...this.defaults,
      ...more,
      headers,
    };
  }

  open(node: string, domain: string, more: RequestOptions = {}, body?: Buffer): Promise<IncomingMessage> {
    return new Promise((resolve, reject) => {
      const options = { signal: AbortSignal.timeout(HANG_TIMEOUT_MS), ...this.options(node, domain, more) };
      request(options, resolve).on("error", reject).end(body);
    });
  }

  async fetch(node: string, domain: string, more: RequestOptions = {}, body?: Buffer) {
    const response = await this.open(node, domain, more, body);
    const serial = (response.socket as TLSSocket).getPeerCertificate().serialNumber;
    return { status: response.statusCode, serial, body: await text(response) };
  }

  /** Waits until each of the nodes serves the site with the same certificate, and returns its serial number. */
  serial(nodes: readonly string[], domain: string): Promise<string> {
    const read = async () => {
      const responses = await Promise.all(
        nodes.map((node) => this.fetch(node, domain, { signal: AbortSignal.timeout(10_000) })),
      );
      for (const { status, serial } of responses) assert.deepEqual([status, serial], [200, responses[0]?.serial]);
      return responses[0]?.serial;
    };
    return eventually(`${nodes.join(", ")} serve ${domain}`, despiteErrors(read));
  }
}
