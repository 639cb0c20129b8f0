/** What `bench/growth.ts` multiplies. Each subject gives the stack files for a number of its objects. */

export interface StackFile {
  readonly services: Record<string, object>;
  readonly [section: string]: object;
}

export interface Subject {
  /** The smaller size. */
  readonly size: number;
  readonly isSkeinOnly?: boolean;
  /** The arguments of `docker` that list the objects. */
  readonly list: string;
  /** The stacks by name, and their number of tasks. The first stack is `app`, and its first service `s0`. */
  stacks(
    count: number,
    service: (more?: object, deploy?: object) => object,
  ): [Record<string, StackFile>, tasks: number];
}

const times = <T>(count: number, make: (n: number) => T): T[] => Array.from({ length: count }, (_, n) => make(n));
const named = <T>(prefix: string, count: number, make: (n: number) => T): Record<string, T> =>
  Object.fromEntries(times(count, (n) => [`${prefix}${n}`, make(n)]));
const wide = { default: { ipam: { config: [{ subnet: "10.200.0.0/16" }] } } };
/** `s0` is the service that is scaled. It has none of the objects, which all belong to the other. */
const beside = (s0: object, holder: object, more: Record<string, object> = {}): [Record<string, StackFile>, number] => [
  { app: { services: { s0, holder }, ...more } },
  2,
];

export const subjects = {
  replicas: {
    size: 10,
    list: "service ps app_s0",
    stacks: (replicas, service) => [{ app: { services: { s0: service({}, { replicas }) }, networks: wide } }, replicas],
  },
  services: {
    size: 12,
    list: "stack services app",
    stacks: (count, service) => [{ app: { services: named("s", count, () => service()), networks: wide } }, count],
  },
  stacks: {
    size: 3,
    list: "stack ls",
    stacks: (count, service) => [
      Object.fromEntries(times(count, (n) => [`app${n || ""}`, { services: { s0: service() } }])),
      count,
    ],
  },
  networks: {
    size: 3,
    list: "network ls",
    stacks(count, service) {
      const services = named("s", count, (n) => service({ networks: [`n${n}`] }));
      return [{ app: { services, networks: named("n", count, () => ({})) } }, count];
    },
  },
  ports: {
    size: 4,
    list: "service ls",
    stacks: (count, service) => [
      { app: { services: named("s", count, (n) => service({ ports: [`${9000 + n}:80`] })) } },
      count,
    ],
  },
  secrets: {
    size: 20,
    list: "secret ls",
    stacks: (count, service) =>
      beside(service(), service({ secrets: times(count, (n) => `x${n}`) }), {
        secrets: named("x", count, () => ({ file: "secret.txt" })),
      }),
  },
  volumes: {
    size: 10,
    list: "volume ls",
    stacks: (count, service) =>
      beside(service(), service({ volumes: times(count, (n) => `v${count}-${n}:/v${n}`) }), {
        volumes: named(`v${count}-`, count, () => ({})),
      }),
  },
  policies: {
    size: 4,
    isSkeinOnly: true,
    list: "service ls",
    stacks(count, service) {
      const labels = (n: number) => ({ "skein.policy.80.from": `s${(n + 1) % count}` });
      return [{ app: { services: named("s", count, (n) => service({}, { labels: labels(n) })) } }, count];
    },
  },
  domains: {
    size: 4,
    isSkeinOnly: true,
    list: "service ls",
    stacks(count, service) {
      const site = (n: number) =>
        service({ networks: ["default", "https"] }, { labels: { "skein.https.80.domains": `s${n}.example.com` } });
      const networks = { https: { name: "skein-https", external: true } };
      return [{ app: { services: named("s", count, site), networks } }, count];
    },
  },
  nodes: {
    size: 2,
    list: "node ls",
    stacks: (count, service) => [
      { app: { services: { s0: service(), agent: service({}, { mode: "global" }) } } },
      count + 1,
    ],
  },
} satisfies Record<string, Subject>;
