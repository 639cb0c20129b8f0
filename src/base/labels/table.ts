/**
 * Every label of Skein's. Validation, the replacement of tasks, scheduling by feature, the takeover, the console and
 * docs/reference/labels.md all follow from this table. It has no imports, because the console's page loads it too.
 */

export type LabelScope = "service" | "network" | "node";

export interface LabelDefinition {
  readonly scopes: readonly LabelScope[];
  /** The allowed values, of which the first is the default, or the name of a parser in `values.ts`. */
  readonly value:
    | readonly string[]
    | "duration"
    | "schedule"
    | "services"
    | "devices"
    | "ports"
    | "node"
    | "name"
    | "image record"
    | "addresses"
    | "domains"
    | "secret"
    | "callers"
    | "destinations";
  /** The value that applies without the label, if `value` names a parser. */
  readonly default?: string;
  /** Describes what applies without the label, if that is none of its values. */
  readonly withoutLabel?: string;
  /**
   * The effect of changing the label. With `live`, running tasks get the new value; with `new tasks`, they keep the old
   * one.
   */
  readonly change: "replaces tasks" | "live" | "new tasks" | "at once" | "fixed";
  /**
   * The feature that a node must advertise to run the service's tasks, unless the label has its default value. This
   * version advertises every feature in the table.
   */
  readonly feature?: string;
  /** A requirement that depends on the node's kernel or settings, and is checked in `swarm/specs/feature-table.ts`. */
  readonly needs?: string;
  /** Docker ignores every label. This says how that harms the service, if it does. */
  readonly underDocker?: string;
  /** A typo in this label would expose a service, so similar names are refused on every kind of object. */
  readonly restrictsAccess?: true;
  readonly help: string;
  /** The manual's page that explains it. */
  readonly page: string;
  /** What each value means, with `*` for any other. It may contain {value}, {list} and {port|otherwise}. */
  readonly meanings: Readonly<Record<string, string>>;
}

const publish = {
  scopes: ["service"],
  change: "replaces tasks",
  needs: "a Skein node",
  underDocker: "would publish its ports on every address, without these options",
  restrictsAccess: true,
  page: "services.md",
} as const;

const policy = {
  scopes: ["service"],
  change: "live",
  needs: "a node that enforces policy",
  underDocker: "would allow all traffic",
  restrictsAccess: true,
  page: "policy.md",
} as const;

const oneOff = { scopes: ["service"], change: "new tasks", page: "reference/compose.md" } as const;

/** `[PORT.]` is optional, and limits a label to one port. */
export const labelTable = {
  "skein.after": {
    scopes: ["service"],
    value: "services",
    change: "at once",
    help: "The services that must be healthy or complete before this one starts or is updated.",
    page: "services.md",
    meanings: { "*": "Its first start and its updates wait for {list} to be healthy or completed." },
  },
  "skein.balance": {
    scopes: ["service"],
    value: ["random", "local", "client"],
    change: "replaces tasks",
    feature: "balance",
    help: "How a new connection to the service chooses a task.",
    page: "reference/load-balancing.md",
    meanings: {
      random: "Each connection goes to a random task.",
      local: "Connections go to a task on the caller's node, if it has one.",
      client: "Connections from one client address go to the same task.",
    },
  },
  "skein.compose.node": {
    scopes: ["service"],
    value: "node",
    change: "at once",
    help: "Marks a service that `skein deploy` has created, and names the node for its bind mounts. Its pinned replicas keep their host names.",
    page: "reference/compose.md",
    meanings: { "*": "skein deploy adds its defaults to this service, and expects mounted paths on the node {value}." },
  },
  "skein.deployed.image": {
    scopes: ["service"],
    value: "image record",
    change: "at once",
    help: "Records the image that `skein deploy` gave the service, and when, so that an older tag does not replace it. Only that command reads it.",
    page: "reference/compose.md",
    meanings: { "*": "skein deploy has recorded the service's image and the time of its deploy: {value}." },
  },
  "skein.devices": {
    scopes: ["service"],
    value: "devices",
    change: "replaces tasks",
    needs: "a node with `--allow-device` for each device",
    underDocker: "would start its tasks without that access",
    help: "Devices that the tasks share with others on their node.",
    page: "reference/containers.md",
    meanings: { "*": "Tasks get {list}, and run only on nodes that allow this." },
  },
  "skein.drain.deadline": {
    scopes: ["node"],
    value: "duration",
    default: "10m",
    change: "at once",
    help: "How long the tasks of a drained node may take to move.",
    page: "operations.md",
    meanings: { "*": "Tasks that have not moved {value} after a drain began are stopped." },
  },
  "skein.drain.timeout": {
    scopes: ["service"],
    value: "duration",
    change: "new tasks",
    help: "The longest that a stopping task waits for its open connections. By default 2 s, 10 s or its stop grace period, depending on the task.",
    page: "reference/load-balancing.md",
    meanings: {
      "0": "A stopping task does not wait for its open connections.",
      "*": "A stopping task waits up to {value} for its open connections.",
    },
  },
  "skein.expose": {
    scopes: ["service"],
    value: "ports",
    change: "at once",
    help: "TCP ports that a `start-first` successor must listen on if its predecessor does, beside the published ones and those of domains. `skein deploy` sets it from `expose`.",
    page: "reference/load-balancing.md",
    meanings: { "*": "A start-first update waits until the new task listens on {list}, if the old one does." },
  },
  "skein.failover.delay": {
    scopes: ["service"],
    value: "duration",
    change: "at once",
    help: "How long a node may be unresponsive before the service's tasks on it are replaced.",
    page: "reference/failover.md",
    meanings: { "*": "Tasks are replaced once their node has been unresponsive for {value}." },
  },
  "skein.flows": {
    scopes: ["service", "network"],
    value: ["false", "true"],
    change: "live",
    help: "Whether connections are recorded in the flow log.",
    page: "policy.md",
    meanings: { true: "Connections are recorded in the flow log.", false: "Does not switch on the flow log." },
  },
  "skein.https.[PORT.]domains": {
    scopes: ["service"],
    value: "domains",
    change: "live",
    needs: "a node with this version of Skein",
    underDocker: "would serve none of its domains, and renew no certificate",
    help: "The domains whose HTTPS requests go to this port of the container. The port is required. A domain may have a path, as in `example.com/api`, or a wildcard.",
    page: "https.md",
    meanings: { "*": "HTTPS requests for {list} go to {port|a port that the label must name}." },
  },
  "skein.https.certificate": {
    scopes: ["service"],
    value: "secret",
    change: "at once",
    help: "The secret with the chain and key for the service's domains. Without it, certificates come from the CA.",
    page: "reference/https.md",
    meanings: { "*": "Its domains use the certificate in the secret {value}, which is not renewed automatically." },
  },
  "skein.https.check": {
    scopes: ["service"],
    value: ["true", "false"],
    change: "at once",
    help: "Whether errors of the service's domains fail a `skein deploy` and count as a problem. Turn it off for a maintenance page.",
    page: "monitoring.md",
    meanings: {
      true: "Errors of its domains fail a deploy, and count as a problem.",
      false: "Errors of its domains neither fail a deploy nor count as a problem.",
    },
  },
  "skein.https.redirects": {
    scopes: ["service"],
    value: "domains",
    change: "at once",
    help: "Further domains, whose requests are redirected to the service's first domain.",
    page: "https.md",
    meanings: { "*": "Requests for {list} are redirected to its first domain." },
  },
  "skein.https.password": {
    scopes: ["service"],
    value: "secret",
    change: "at once",
    help: "The secret with the users of the service's domains, in the format of htpasswd. An empty value means none, but is refused for a site that has a password.",
    page: "https.md",
    meanings: { "*": "Its domains admit only the users in the secret {value}." },
  },
  "skein.https.network": {
    scopes: ["network"],
    value: ["false", "true"],
    change: "fixed",
    help: "Marks the network of the HTTPS proxy. `skein https enable` sets it.",
    page: "reference/https.md",
    meanings: {
      true: "Only the HTTPS proxy may connect to services here, and the network has no DNS names.",
      false: "This is an ordinary network.",
    },
  },
  "skein.image.prefetch": {
    scopes: ["service"],
    value: ["true", "false"],
    change: "at once",
    help: "Whether nodes fetch the image before an update, a rollback or a drain stops a task.",
    page: "reference/images.md",
    meanings: {
      true: "A task keeps running until its replacement's node has the image.",
      false: "As in Docker, a task stops without waiting for its replacement's image, room or check.",
    },
  },
  "skein.image.source": {
    scopes: ["service"],
    value: ["auto", "swarm", "node"],
    change: "new tasks",
    help: "Where nodes get the service's image.",
    page: "reference/images.md",
    meanings: {
      auto: "Nodes fetch the image from each other if no registry has it.",
      swarm: "Tasks always run the managers' image, which nodes fetch from each other.",
      node: "Each node pulls the tag or uses its own image of that name.",
    },
  },
  "skein.mesh": {
    scopes: ["service"],
    value: ["direct", "masquerade"],
    change: "replaces tasks",
    help: "Whether the routing mesh preserves client addresses.",
    page: "reference/networks.md",
    meanings: {
      direct: "Tasks see the addresses of the clients of published ports.",
      masquerade: "Tasks see an ingress address instead of the client's address.",
    },
  },
  "skein.placement.stay": {
    scopes: ["service"],
    value: ["false", "true"],
    withoutLabel: "pinned to its named local volumes that have no options",
    change: "at once",
    underDocker: "would move its tasks away from their volumes",
    help: "Overrides the default, which pins a service to the nodes of its plain local volumes. `skein service pin` and `unpin` override the label.",
    page: "stateful.md",
    meanings: {
      true: "Each task stays on the node that has its volumes and bind mounts, and waits if that node is unavailable.",
      false: "Tasks may start on another node, without their local volumes, as suits a cache.",
    },
  },
  "skein.placement.writers": {
    scopes: ["service"],
    value: ["single", "multiple"],
    withoutLabel: "one writer where a known database server runs",
    change: "at once",
    help: "Overrides what nodes see of a database in the service's pinned volumes. `skein service pin --multiple-writers` says `multiple` without a label.",
    page: "stateful.md",
    meanings: {
      single:
        "Its pinned volumes hold a database, such as SQLite, so a further replica or another service at the same path waits.",
      multiple:
        "Several tasks may write to its pinned volumes at once, also in a start-first update. New replicas share the first one's.",
    },
  },
  "skein.policy.[PORT.]from": {
    ...policy,
    value: "callers",
    help: "Who may connect to the service. Without any such label, everything on its networks may.",
    meanings: {
      none: "This label lets no caller reach {port|any port}.",
      "\\*": "Any container on its networks may connect to {port|any port}. Callers that no label allows are refused.",
      "*": "{list} may connect to {port|any port}. Callers that no label allows are refused.",
    },
  },
  "skein.policy.[PORT.]to": {
    ...policy,
    value: "destinations",
    help: "Where the service may connect outside its overlay networks. Without any such label, anywhere.",
    meanings: {
      none: "Outside its overlay networks, it may connect only where another label allows.",
      "*": "Outside its overlay networks, it may connect to {list} on {port|any port}.",
    },
  },
  "skein.policy.mode": {
    ...policy,
    value: ["enforce", "audit"],
    help: "Whether the policy refuses connections or only records them.",
    meanings: {
      audit: "The policy refuses nothing; connections that it would refuse are recorded.",
      enforce: "The policy refuses the connections that it does not allow.",
    },
  },
  "skein.policy.default": {
    ...policy,
    scopes: ["network"],
    value: ["allow", "deny"],
    change: "fixed",
    help: "Whether services on the network accept callers that no label names.",
    meanings: {
      deny: "Services on this network refuse all callers that their own labels do not allow.",
      allow: "Services without policy labels accept all callers on this network.",
    },
  },
  "skein.publish.[PORT.]address": {
    ...publish,
    value: "addresses",
    help: "The host addresses on which ports are published. By default, all.",
    meanings: { "*": "Serves {port|its ports} only on {list}." },
  },
  "skein.publish.[PORT.]policy": {
    ...publish,
    value: ["mesh", "local"],
    help: "Which nodes serve a published port.",
    meanings: {
      mesh: "A node forwards {port|its ports} to tasks on any node.",
      local: "A node forwards {port|its ports} to its own tasks only.",
    },
  },
  "skein.publish.[PORT.]proxy": {
    ...publish,
    value: ["none", "v2"],
    help: "Whether tasks get the client's address through the PROXY protocol.",
    meanings: {
      none: "Connections to {port|its ports} have no PROXY protocol header.",
      v2: "Connections to {port|its ports} start with a PROXY protocol header.",
    },
  },
  // Earlier managers would refuse an unknown label under skein.placement.
  "skein.replica.volumes": {
    scopes: ["service"],
    value: ["separate", "shared"],
    withoutLabel: "replicas spread, but those of a service that has had only one wait",
    change: "new tasks",
    help: "Whether the new replicas of a pinned service join the first one's local volumes. `skein deploy` sets `shared`.",
    page: "stateful.md",
    meanings: {
      separate: "Each replica has its own volumes on its own node, as the members of a cluster do.",
      shared: "A new replica starts on the node where the first one has its volumes.",
    },
  },
  "skein.run.service": {
    ...oneOff,
    value: "name",
    help: "Marks a one-off, and names its service. Network policy treats it as that service. `skein compose run` sets the `skein.run` labels.",
    meanings: { "*": "This is a one-off command of the service {value}." },
  },
  "skein.run.stack": {
    ...oneOff,
    value: "name",
    help: "The stack of a one-off's service.",
    meanings: { "*": "Network policy treats this one-off as a member of the stack {value}." },
  },
  "skein.run.attach": {
    ...oneOff,
    value: ["false", "true"],
    help: "Whether a one-off's command waits for its client.",
    meanings: { true: "The command starts once its client has attached.", false: "The command starts at once." },
  },
  "skein.run.keep": {
    ...oneOff,
    value: "duration",
    default: "1h",
    change: "at once",
    help: "How long a one-off remains after its command has ended, or while it finds no node.",
    meanings: { "*": "The one-off is removed {value} after its command has ended." },
  },
  "skein.schedule": {
    scopes: ["service"],
    value: "schedule",
    change: "at once",
    underDocker: "would run the job at every update, and never on its schedule",
    help: "When a job runs. Deploys and updates then neither start nor stop it.",
    page: "reference/jobs.md",
    meanings: {
      manual: "The job runs only on request.",
      "*": "The job runs on the schedule {value}, and on request.",
    },
  },
  "skein.update.trial": {
    scopes: ["service"],
    value: ["true", "false"],
    change: "at once",
    help: "Whether a release must pass a trial in one batch of replicas before it replaces the others.",
    page: "reference/releases.md",
    meanings: {
      true: "A release replaces one batch of working replicas, and the others once it has passed its trial.",
      false: "As in Docker, a release has no trial, and every restart gets the latest spec.",
    },
  },
  "skein.volume.access": {
    scopes: ["service"],
    value: ["none", "live", "stopped", "replace"],
    change: "new tasks",
    feature: "volume-access",
    underDocker: "would run on any node, against volumes that are empty or in use",
    help: "Runs a job on the node that has another service's pinned volumes, for a backup or a restore.",
    page: "reference/volumes.md",
    meanings: {
      none: "The job is placed like any other.",
      live: "The job runs where its volumes are, while their users keep running.",
      stopped: "The job runs where its volumes are, and their users are stopped meanwhile.",
      replace: "The job fills empty volumes, which replace the pinned ones if it succeeds.",
    },
  },
  "skein.volume.empty": {
    scopes: ["service"],
    value: ["refuse", "allow"],
    change: "new tasks",
    help: "Whether a job with `skein.volume.access=replace` may empty a volume.",
    page: "reference/volumes.md",
    meanings: {
      refuse: "A restore that writes no file fails, and changes nothing.",
      allow: "A restore that writes no file empties the volume.",
    },
  },
  "skein.volume.nested": {
    scopes: ["service"],
    value: ["refuse", "discard"],
    change: "new tasks",
    help: "Whether a job with `skein.volume.access` may restart a task that has files in a nested anonymous volume.",
    page: "backups.md",
    meanings: {
      refuse: "The job fails if a task that it would restart has files in a nested anonymous volume.",
      discard: "The job restarts such a task, which loses the files in its nested anonymous volumes.",
    },
  },
  "skein.volume.peers": {
    scopes: ["service"],
    value: "services",
    change: "at once",
    help: "Ignored. `skein deploy` of 0.7 set it.",
    page: "reference/volumes.md",
    meanings: { "*": "This label has no effect." },
  },
  "skein.volume.timeout": {
    scopes: ["service"],
    value: "duration",
    default: "1h",
    change: "new tasks",
    help: "How long a job with `skein.volume.access` may keep the users of its volumes stopped. If the label is set, it also limits how long a `live` job runs, and how long a restore waits for another job.",
    page: "reference/volumes.md",
    meanings: {
      "*": "The job is killed once the users of its volumes have been stopped for {value}, or a live job once it has run for that long.",
    },
  },
} as const satisfies Record<string, LabelDefinition>;

export type LabelName = keyof typeof labelTable;
export type KnownLabel = LabelDefinition & { readonly name: LabelName };

export const knownLabels = Object.entries(labelTable).map(([name, rest]) => ({ ...rest, name }) as KnownLabel);
const byName = new Map<string, KnownLabel>(knownLabels.map((known) => [known.name, known]));

/** Returns the definition of a label as users write it, and its port if it has one. */
export function findLabel(label: string): (KnownLabel & { readonly port?: string | undefined }) | undefined {
  if (!label.startsWith("skein.") || label.includes("[")) return undefined;
  const [, group, port, option] = /^(skein\.\w+)\.(?:(\d[^.]*)\.)?(\w+)$/.exec(label) ?? [];
  const withPort = byName.get(`${group}.[PORT.]${option}`);
  return withPort ? { ...withPort, port } : byName.get(label);
}

/** The first two parts of a label's name, such as `skein.drain` for `skein.drain.timeout`. */
export const labelGroup = (label: string): string => label.toLowerCase().split(".", 2).join(".");
