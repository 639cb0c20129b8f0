/** Lab containers that ping each other on overlay networks, with a payload that is recognizable in a capture. */
import assert from "node:assert/strict";
import type { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

/** `ping -p` fills packets with it. */
export const marker = Buffer.alloc(32, "Z");

export interface Flow {
  readonly net: string;
  readonly from: string;
  readonly to: string;
}

export interface Counted extends Flow {
  readonly sent: number;
  readonly lost: number;
  /** The sequence numbers of the lost pings, which are sent ten times a second. */
  readonly missing: readonly number[];
}

/** A container's name. */
export const boxOf = (net: string, host: string) => `${net}-${host}`;

/** Starts an idle container on each host. */
export async function boxes(lab: TestLab, net: string, hosts: readonly string[]): Promise<void> {
  for (const host of hosts) {
    const name = boxOf(net, host);
    await lab.ok(host, "create", "--name", name, "--network", net, "skein/box", "sleep", "1000000");
    // Docker allows 20 s for attaching a container, which may be too short on a busy machine.
    await eventually(`${name} runs`, async () => {
      const { code, stderr } = await lab.try(host, "start", name);
      assert.equal(code, 0, stderr);
      return true;
    });
  }
}

export const addressOf = (lab: TestLab, net: string, host: string): Promise<string> =>
  lab.ok(host, "inspect", "-f", `{{.NetworkSettings.Networks.${net}.IPAddress}}`, boxOf(net, host));

/** `size` is that of the whole packet. */
export async function reaches(lab: TestLab, { net, from, to }: Flow, size = 84): Promise<boolean> {
  const ping = ["ping", "-c2", "-W2", "-p", "5a", "-s", String(size - 28), await addressOf(lab, net, to)];
  return / 0% packet loss/.test((await lab.try(from, "exec", boxOf(net, from), ...ping)).stdout);
}

/** Pings continuously, even while engines are down. Returns a function that stops the pings and counts them. */
export async function flood(lab: TestLab, flows: readonly Flow[]): Promise<() => Promise<Counted[]>> {
  await Promise.all(
    flows.map(async ({ net, from, to }) => {
      const line = `ping -i 0.1 -p 5a -s 200 ${await addressOf(lab, net, to)} >/tmp/pings`;
      await lab.ok(from, "exec", "-d", boxOf(net, from), "sh", "-c", line);
    }),
  );
  const stop = async (flow: Flow): Promise<Counted> => {
    const line = "kill -INT $(pidof ping); sleep 1; sed -n 's/.* seq=\\([0-9]*\\) .*/\\1/p; /transmitted/p' /tmp/pings";
    const out = await lab.ok(flow.from, "exec", boxOf(flow.net, flow.from), "sh", "-c", line);
    const sent = Number(/(\d+) packets transmitted/.exec(out)?.[1]);
    const heard = new Set([...out.matchAll(/^\d+$/gm)].map(([number]) => Number(number)));
    assert.ok(sent > 1 && heard.size > 0, out);
    // The last ping may have been in flight at the stop, so it does not count.
    const counted = sent - 1;
    const missing = Array.from({ length: counted }, (_, number) => number).filter((number) => !heard.has(number));
    return { ...flow, sent: counted, lost: missing.length, missing };
  };
  return () => Promise.all(flows.map(stop));
}

export const printLosses = (what: string, counts: readonly Counted[]): void => {
  for (const { net, from, to, sent, lost, missing } of counts) {
    const which = lost > 0 ? `: ${missing.slice(0, 20).join(" ")}` : "";
    console.log(`${what}: ${lost} of ${sent} packets lost from ${from} to ${to} on ${net}${which}`);
  }
};
