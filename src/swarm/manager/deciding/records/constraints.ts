/** Parses and evaluates placement constraints, such as `node.labels.zone==east`. */
import { isDeepStrictEqual } from "node:util";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { invalid } from "../../../../base/errors.ts";
import { contains, parseCidr, parseIp } from "../../../../base/net/address.ts";

export interface Constraint {
  readonly key: string;
  readonly equal: boolean;
  readonly value: string;
}

const keyPattern = /^[a-z_][a-z0-9\-_.]+$/i;
const valuePattern = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i;
const NODE_LABEL = "node.labels.";
const ENGINE_LABEL = "engine.labels.";

/** Parses expressions. Throws `invalid` with SwarmKit's message. */
export function parseConstraints(expressions: readonly string[]): Constraint[] {
  return expressions.map((expression) => {
    const operator = ["==", "!="].find((candidate) => expression.includes(candidate));
    if (operator === undefined) throw invalid("constraint expected one operator from ==, !=");
    const at = expression.indexOf(operator);
    const key = expression.slice(0, at).trim();
    const value = expression.slice(at + 2).trim();
    if (!keyPattern.test(key)) throw invalid(`key '${key}' is invalid`);
    if (!valuePattern.test(value)) throw invalid(`value '${value}' is invalid`);
    return { key, equal: operator === "==", value };
  });
}

/** The constraints of a task spec; undefined if one cannot be parsed. */
export function constraintsOf(spec: TaskSpec | undefined): Constraint[] | undefined {
  try {
    return parseConstraints(spec?.placement?.constraints ?? []);
  } catch {
    return undefined;
  }
}

const same = (a: string, b: string) => a.toLowerCase() === b.toLowerCase();

/** The node's value for this key; undefined if the key is unknown. */
function attribute(node: Node, key: string): string | undefined {
  const lower = key.toLowerCase();
  const platform = node.description?.platform;
  if (lower.startsWith(NODE_LABEL)) return node.spec?.annotations?.labels[key.slice(NODE_LABEL.length)] ?? "";
  if (lower.startsWith(ENGINE_LABEL)) return node.description?.engine?.labels[key.slice(ENGINE_LABEL.length)] ?? "";
  switch (lower) {
    case "node.id":
      return node.id;
    case "node.hostname":
      return node.description?.hostname ?? "";
    case "node.role":
      return node.role === NodeRole.MANAGER ? "manager" : "worker";
    case "node.platform.os":
      return platform?.os ?? "";
    case "node.platform.arch":
      return platform?.architecture ?? "";
    default:
      return undefined;
  }
}

/** Whether a node's address is the given one, or in the given subnet. Returns undefined if the value is neither. */
function matchesIp(value: string, addr: string): boolean | undefined {
  const address = parseIp(addr);
  const single = parseIp(value);
  if (single) return isDeepStrictEqual(single, address);
  const subnet = parseCidr(value)?.subnet;
  return subnet && address !== undefined && contains(subnet, address);
}

/** True when the node meets all constraints. */
export function meets(node: Node, constraints: readonly Constraint[]): boolean {
  return constraints.every(({ key, equal, value }) => {
    if (same(key, "node.ip")) {
      const match = matchesIp(value, node.status?.addr ?? "");
      return match !== undefined && match === equal;
    }
    const has = attribute(node, key);
    return has !== undefined && same(has, value) === equal;
  });
}
