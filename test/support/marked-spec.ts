/** A service spec with a marker in every string that is not a name, typed in the ways in which people get it wrong. */
export const MARKER = "planted";

type Below = (limit: number) => number;

const shapes = ["%", 'a "%" b', "KEY:%", "KEY: %=x", "a,%", "set -e\n-p%\n", "u:%@host", "%==", "/%/x", "x\\%", "-%"];

export const markedText = (below: Below): string =>
  (shapes[below(shapes.length)] ?? "").replace("%", MARKER + below(100));

export function markedSpec(below: Below) {
  const text = () => markedText(below);
  const options = () => ({
    note: text(),
    [text()]: "",
    "skein.own": text(),
    "com.docker.network.x": text(),
    "com.docker.swarm.x": text(),
  });
  return {
    Name: "marked",
    Labels: options(),
    EndpointSpec: { Ports: [{ Name: text(), TargetPort: 80, PublishMode: "host" }] },
    TaskTemplate: {
      RestartPolicy: { Condition: "none" },
      LogDriver: { Name: "json-file", Options: options() },
      Placement: {
        Constraints: [`node.labels.zone!=${MARKER}`],
        Preferences: [{ Spread: { SpreadDescriptor: `node.labels.${MARKER}` } }],
      },
      ContainerSpec: {
        Image: "skein/box",
        Command: [text()],
        Args: [text()],
        Env: [`KEY=${text()}`, text(), text()],
        Dir: `/${text()}`,
        User: text(),
        Groups: [text()],
        Hostname: MARKER,
        Hosts: [`192.0.2.1 ${MARKER}`],
        StopSignal: text(),
        CapabilityAdd: [text()],
        Ulimits: [{ Name: text(), Soft: 1, Hard: 1 }],
        Sysctls: options(),
        Labels: options(),
        DNSConfig: { Nameservers: [text()], Search: [text()], Options: [text()] },
        Healthcheck: { Test: ["CMD-SHELL", text()] },
        Mounts: [
          { Type: "bind", Source: `/${text()}`, Target: `/a/${text()}` },
          {
            Type: "volume",
            Source: "data",
            Target: `/b/${text()}`,
            VolumeOptions: {
              Labels: options(),
              DriverConfig: { Name: "local", Options: { o: `password=x,${text()}` } },
            },
          },
        ],
      },
    },
  };
}
