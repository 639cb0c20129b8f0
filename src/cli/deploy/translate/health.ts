/**
 * Gives health checks a start period. Compose lets a slow starter finish and sends clients to it from the start, whereas
 * a swarm kills a task that is unhealthy, and sends it nothing before a check has passed.
 */
import { hasHealthCheck, type ServiceDraft, type StackDraft } from "./draft.ts";

const START_PERIOD_S = 300;
const START_INTERVAL_S = 2;
const NANOSECONDS = 1e9;

export function translateHealthCheck(service: ServiceDraft, { findings }: StackDraft): void {
  const { source, fields, image, existing, place } = service;
  const { raw, disable, test } = source.healthcheck;
  if (disable) fields.healthcheck = { disable: true };
  if (disable || test[0] === "NONE" || !service.getsDefaults || raw.start_period !== undefined) return;

  const lacksPeriod = hasHealthCheck(service) && !image.config?.hasStartPeriod;
  // An image that has not been read yet may have a start period.
  const note = (text: string) => image.config && findings.note(`${place}.healthcheck`, text);
  // A start period would delay the rollback of a release that never becomes healthy.
  const rollsBack = source.deploy.update_config?.failure_action === "rollback";
  const deployed = existing?.TaskTemplate.ContainerSpec.Healthcheck;
  const hadDefault = deployed?.StartPeriod === START_PERIOD_S * NANOSECONDS;
  const isDecidedNow = service.takesNewDefaults && (image.config !== undefined || !hadDefault);
  if (!(isDecidedNow ? lacksPeriod && !rollsBack : hadDefault)) {
    const risk = "a task that needs longer to start than the check's retries is killed, and the update is rolled back";
    if (lacksPeriod && rollsBack) note(`warning: without a start_period, ${risk}; set one`);
    return;
  }

  const addsInterval = isDecidedNow
    ? !image.config?.hasStartInterval
    : deployed?.StartInterval === START_INTERVAL_S * NANOSECONDS;
  const interval = addsInterval && { start_interval: `${START_INTERVAL_S}s` };
  fields.healthcheck = { start_period: `${START_PERIOD_S}s`, ...interval, ...raw };
  if (!hadDefault) note("gets a start_period of 5m, so that a slow start is not killed");
}
