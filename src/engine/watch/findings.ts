/** Derives findings, the problems that need attention, from the rows. Pure. */
import type { Finding, NodeRow, ServiceRow } from "./types.ts";

const count = (n: number, one: string) => `${n} ${n === 1 ? one : `${one}s`}`;
/** This many failures within an hour indicate a crash loop. */
const CRASH_LOOP_FAILURES = 3;

export function serviceFinding(service: ServiceRow): Finding | undefined {
  const { id, name, running, wanted, failures, update, why } = service;
  const mark = (level: Finding["level"], what: string, reason: string): Finding => {
    const remedy = `See \`docker service ps --no-trunc ${name}\` and \`docker service logs ${name}\`.`;
    return {
      id: `service/${id}`,
      check: "services",
      kind: "service",
      about: id,
      name,
      level,
      what,
      why: reason,
      remedy,
    };
  };
  if (update.state.endsWith("paused")) {
    return mark("bad", update.state === "paused" ? "update paused" : "rollback paused", update.message);
  }
  const isJob = service.mode.endsWith("job");
  if (running < wanted && !isJob) {
    const lacking = running === 0 ? "does not run" : `${running} of ${wanted} tasks run`;
    return mark(
      failures > 0 || running === 0 ? "bad" : "warn",
      failures >= CRASH_LOOP_FAILURES ? `${lacking}, failed ${failures} times within the hour` : lacking,
      why,
    );
  }
  if (failures >= CRASH_LOOP_FAILURES) return mark("warn", `failed ${failures} times within the hour`, why);
  return undefined;
}

export function nodeFindings(nodes: readonly NodeRow[]): Finding[] {
  const managers = nodes.filter(({ role }) => role !== "worker");
  const reachable = managers.filter((node) => node.reachable !== false).length;
  const spare = reachable - Math.floor(managers.length / 2) - 1;
  return nodes.flatMap((node): Finding[] => {
    const mark = (level: Finding["level"], what: string, why: string): Finding[] => [
      {
        id: `node/${node.id}`,
        check: "nodes",
        kind: "node",
        about: node.id,
        name: node.name,
        level,
        what,
        why,
        remedy: `See \`docker node inspect ${node.name}\`.`,
      },
    ];
    if (node.role !== "worker" && node.reachable === false) {
      const rest = spare > 0 ? `${count(spare, "more manager")} may fail` : "if one more fails, nothing can be changed";
      return mark("bad", "manager is not reachable", rest);
    }
    if (node.state !== "ready") return mark("bad", `node is ${node.state}`, node.message);
    if (node.availability !== "active") return mark("warn", `set to ${node.availability}`, "");
    return [];
  });
}

/** Converts this host's warnings into findings, except those that the node rows already cover. */
export function hostFindings(host: string, warnings: readonly string[]): Finding[] {
  return warnings
    .filter((text) => !/^(node|manager) /.test(text))
    .map((text) => ({
      id: `host/${text}`,
      check: "host",
      kind: "host",
      about: "",
      name: host,
      level: "warn",
      what: text,
      why: "",
      remedy: "See `skein show`.",
    }));
}
