/** Connects `skein alerts` to an engine; start reading here. */
import type { EngineContext } from "../../engine/context.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { type AlerterOptions, startAlerter } from "./alerter.ts";
import { alertRequest } from "./messages.ts";
import { alertObserver } from "./observer.ts";
import { postAlert } from "./post.ts";

export function createAlerts(ctx: EngineContext) {
  const { clock, log } = ctx;
  const send: AlerterOptions["send"] = (receiver, message) => {
    const sender = { swarm: ctx.swarm()?.node.local().clusterId ?? "", manager: ctx.hostname };
    return postAlert(clock, alertRequest(receiver, message, sender));
  };
  const leader = () => {
    const control = controlIfAny(ctx.swarm()?.node);
    return control?.isLeader() ? control : undefined;
  };
  return { send, ...startAlerter({ clock, log, leader, send, observe: alertObserver(ctx) }) };
}
