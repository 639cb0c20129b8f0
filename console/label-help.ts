/** Explains in a sentence what a `skein.*` label does. Pure. */
import { list } from "./format.ts";

const namesIn = (value: string) => list(value.split(",").map((name) => name.trim()));
const portText = (port: string | undefined, otherwise: string) => (port ? `port ${port}` : otherwise);

function callersText(value: string, port: string | undefined): string {
  const where = portText(port, "any port");
  if (value.trim() === "none")
    return port ? `This label lets no caller reach ${where}.` : "Closed to all callers that no other label allows.";
  return `${value.trim() === "*" ? "Any container on its networks" : namesIn(value)} may connect to ${where}. Callers that no label allows are refused.`;
}

function destinationsText(value: string, port: string | undefined): string {
  if (value.trim() === "none") return "Outside its overlay networks, it may connect only where another label allows.";
  return `Outside its overlay networks, it may connect to ${namesIn(value)} on ${portText(port, "any port")}.`;
}

type Explanation = Readonly<Record<string, string>> | ((value: string, port: string | undefined) => string);

/** By label, with `PORT` in place of a port. */
const explanations: Readonly<Record<string, Explanation>> = {
  "skein.placement.stay": {
    true: "Each task stays on the node that has its volumes, and waits if that node is unavailable.",
    false: "Tasks may move to another node, without their local volumes.",
  },
  "skein.failover.delay": (value) => `Tasks are replaced once their node has been unresponsive for ${value}.`,
  "skein.drain.timeout": (value) =>
    /^0\D*$/.test(value)
      ? "A stopping task does not wait for its open connections."
      : `A stopping task waits up to ${value} for its open connections.`,
  "skein.mesh": {
    direct: "Tasks see the addresses of the clients of published ports.",
    masquerade: "Tasks see an ingress address instead of the client's address.",
  },
  "skein.publish.PORT.address": (value, port) => `Serves ${portText(port, "its ports")} only on ${namesIn(value)}.`,
  "skein.publish.PORT.policy": (value, port) =>
    `A node forwards ${portText(port, "its ports")} to ${value === "local" ? "its own tasks only" : "tasks on any node"}.`,
  "skein.publish.PORT.proxy": (value, port) =>
    `Connections to ${portText(port, "its ports")} ${value === "v2" ? "start with a" : "have no"} PROXY protocol header.`,
  "skein.after": (value) => `Its first start and its updates wait for ${namesIn(value)} to be healthy or completed.`,
  "skein.balance": {
    random: "Each connection goes to a random task.",
    local: "Connections go to a task on the caller's node, if it has one.",
    client: "Connections from one client address go to the same task.",
  },
  "skein.image.source": {
    auto: "Nodes fetch the image from each other if no registry has it.",
    swarm: "Tasks always run the managers' image, which nodes fetch from each other.",
    node: "Each node pulls the tag or uses its own image of that name.",
  },
  "skein.devices": (value) => `Tasks get ${namesIn(value)}, and run only on nodes that allow this.`,
  "skein.policy.PORT.from": callersText,
  "skein.policy.PORT.to": destinationsText,
  "skein.policy.mode": {
    audit: "The policy refuses nothing; connections that it would refuse are recorded.",
    enforce: "The policy refuses the connections that it does not allow.",
  },
  "skein.policy.default": {
    deny: "Services on this network refuse all callers that their own labels do not allow.",
    allow: "Services without policy labels accept all callers on this network.",
  },
  "skein.flows": { true: "Connections are recorded in the flow log.", false: "Does not switch on the flow log." },
};

/** Returns "" for an unknown label or value. */
export function explainLabel(label: string, value: string): string {
  const [, group, port, option] = /^(skein\.(?:publish|policy))\.(?:(\d[^.]*)\.)?(\w+)$/.exec(label) ?? [];
  const key = [label, `${group}.PORT.${option}`].find((one) => Object.hasOwn(explanations, one));
  const found = key === undefined ? {} : (explanations[key] ?? {});
  if (typeof found === "function") return found(value, port);
  return Object.hasOwn(found, value) ? (found[value] ?? "") : "";
}
