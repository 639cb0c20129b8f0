/** The metrics of the services' tasks on this node, and of the requests through its proxy. Pure. */
import type { ServiceTotals } from "../stats/recorder.ts";
import { byLabel, type MetricFamily } from "./text.ts";

export function serviceMetrics(services: readonly ServiceTotals[]): MetricFamily[] {
  const family = (name: string, help: string, read: (service: ServiceTotals) => number | undefined) => {
    const values = services.flatMap((service) => {
      const value = read(service);
      return value === undefined ? [] : [[service.name, value] as const];
    });
    return byLabel(name.endsWith("_total") ? "counter" : "gauge", name, help, "service", values);
  };
  type Read = (total: ServiceTotals["total"]) => number;
  const ofTasks = (name: string, help: string, read: Read) =>
    family(name, help, ({ total }) => (total.ms > 0 ? read(total) : undefined));
  const ofProxy = (name: string, help: string, read: Read) =>
    family(name, help, ({ total }) => (total.requests > 0 ? read(total) : undefined));
  return [
    ofTasks(
      "skein_service_cpu_seconds_total",
      "CPU time of the service's tasks on this node.",
      ({ cpuMs }) => cpuMs / 1000,
    ),
    ofTasks(
      "skein_service_throttled_seconds_total",
      "Time for which their CPU limit held them back.",
      ({ throttledMs }) => throttledMs / 1000,
    ),
    family("skein_service_memory_bytes", "Their memory, without reclaimable cache.", ({ memory }) => memory),
    ofTasks(
      "skein_service_oom_kills_total",
      "Number of times that the kernel killed one of their processes for memory.",
      ({ oomKills }) => oomKills,
    ),
    ofTasks(
      "skein_service_restarts_total",
      "Number of them that failed or became unhealthy.",
      ({ failures }) => failures,
    ),
    ofTasks(
      "skein_service_exits_total",
      "Number of them that exited by themselves with status 0.",
      ({ exits }) => exits,
    ),
    ofTasks("skein_service_received_bytes_total", "Network bytes that they received.", ({ received }) => received),
    ofTasks("skein_service_sent_bytes_total", "Network bytes that they sent.", ({ sent }) => sent),
    ofProxy(
      "skein_service_requests_total",
      "Number of requests for the service through this node's HTTPS proxy.",
      ({ requests }) => requests,
    ),
    ofProxy(
      "skein_service_errors_total",
      "Number of those whose response had a status of 500 or more.",
      ({ errors }) => errors,
    ),
    ofProxy(
      "skein_service_response_seconds_total",
      "Sum of their times until the response's headers.",
      ({ responseMs }) => responseMs / 1000,
    ),
  ];
}
