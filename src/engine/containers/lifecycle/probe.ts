/** Runs one health check command in a container, and captures its exit code and the start of its output. */
import { hexId } from "../../../base/id.ts";
import { processRef } from "../../../base/process/process.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import type { ProbeProgress } from "../../store/container-health.ts";
import { processEnv } from "../config/merge-config.ts";
import { hostNames } from "../network/network-owner.ts";

const MAX_OUTPUT = 4096;

/** Runs a health probe, without Docker's noisy `exec_…` events. When the signal aborts, the probe is killed. */
export async function runProbe(
  ctx: EngineContext,
  container: Container,
  args: readonly string[],
  signal: AbortSignal,
  { onStart, onOutput }: ProbeProgress,
): Promise<{ exitCode: number; output: string }> {
  const { config } = container.record;
  const execId = hexId();
  const process = await ctx.runtime.exec(container.id, {
    execId,
    args: [...args],
    env: processEnv(config, hostNames(ctx, container).Hostname),
    cwd: config.WorkingDir || "/",
    user: config.User,
    groups: container.record.hostConfig.GroupAdd,
    tty: false,
    stdin: false,
    privileged: false,
    isBackground: true,
  });
  const parts: Buffer[] = [];
  let size = 0;
  const output = () => Buffer.concat(parts).toString("utf8") + (size > MAX_OUTPUT ? "..." : "");
  process.io.onOutput(({ data }) => {
    if (size > MAX_OUTPUT) return;
    parts.push(data.subarray(0, MAX_OUTPUT - size));
    size += data.length;
    onOutput(output());
  });
  const kill = () => void ctx.runtime.kill(container.id, 9, { execId }).catch(() => {});
  signal.addEventListener("abort", kill, { once: true });
  if (signal.aborted) kill();
  else onStart(() => processRef(process.pid) !== undefined);
  try {
    const { exitCode } = await process.exit;
    await process.io.drained;
    return { exitCode, output: output() };
  } finally {
    signal.removeEventListener("abort", kill);
  }
}
