/**
 * An update that gives a running site a password may also bring a version that must not be public. The label is
 * therefore written alone, and the rest follows once the proxies ask for the password.
 */
import { equals } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { unavailable } from "../../base/errors.ts";
import { emptyPasswordProblem, sharedClaims } from "../../base/net/https-conflicts.ts";
import { PASSWORD_LABEL } from "../../base/net/https-labels.ts";
import { timeLimit } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { nameOf } from "../status/names.ts";
import { versionOf } from "../store/objects.ts";
import type { ControlApi } from "../types.ts";
import type { HttpsManager } from "./context.ts";
import { withPasswordOf } from "../specs/site-password.ts";
import { probedStatus } from "./status.ts";

/** Less than clients wait for a response. */
const WAIT_MS = 20_000;
const POLL_MS = 250;

/** A sibling keeps the domain closed only if it has another path. One with the same path is being replaced. */
export function emptyPasswordRefusal(
  labels: Readonly<Record<string, string>>,
  stored: Service | undefined,
  control: Pick<ControlApi, "services">,
): string | undefined {
  if (labels[PASSWORD_LABEL] !== "") return undefined;
  const others = control
    .services()
    .flatMap(({ id, spec }) => (id === stored?.id ? [] : [spec?.annotations?.labels ?? {}]));
  const siblings = others.filter((other) => sharedClaims(labels, other).every(([own, its]) => own.path !== its.path));
  return emptyPasswordProblem(labels, stored?.spec?.annotations?.labels, others, siblings);
}

export async function updateWithPasswordFirst(
  { control, caller, clock, signal }: Pick<HttpsManager, "control" | "caller" | "clock" | "signal">,
  service: Service,
  version: bigint,
  spec: ServiceSpec,
): Promise<Service> {
  const locked = service.spec && withPasswordOf(spec, service.spec);
  if (!locked || locked === service.spec) return await control.updateService(service.id, version, spec, false);
  // A refused update must change nothing.
  control.previewService(service.id, version, spec, false);
  const updated = await control.updateService(service.id, version, locked, false);
  using limit = timeLimit(clock, WAIT_MS, signal);
  const isServed = async () => {
    const { proxies } = await probedStatus(control, caller, clock.now(), limit.signal);
    return !proxies || proxies.current >= proxies.running;
  };
  const isInForce = await pollUntil(isServed, { clock, delayMs: POLL_MS, timeoutMs: WAIT_MS, signal });
  if (equals(ServiceSpecSchema, locked, spec)) return updated;
  if (isInForce) return await control.updateService(service.id, versionOf(updated), spec, false);
  throw unavailable(
    `service ${nameOf(service)} has its password, but a proxy has not confirmed it, so the rest of the update was not ` +
      "applied; see skein https ls. Repeating the update applies it anyway",
  );
}
