/** The cells of the benchmark `bad-releases`: a fault, a service's settings and its number of replicas. */

/** The version decides what the server does, and is what it responds with. */
export const SERVER = `
[ "$(cat /run/secrets/key /setting)" = goodgood ] || exit 1
mkdir /w; echo $VERSION >/w/index.html
case $VERSION in
  crash-0) exit 1;;
  crash-*) httpd -p 80 -h /w; sleep \${VERSION#crash-}; exit 1;;
  deaf) exec sleep 9999;;
esac
exec httpd -f -p 80 -h /w`;

export const settings = {
  defaults: [],
  "health-check": ["--health-cmd=wget -qO- 127.0.0.1", "--health-interval=2s"],
  "start-first": ["--update-order=start-first", "--rollback-order=start-first", "--update-failure-action=rollback"],
} satisfies Record<string, string[]>;

/** The arguments of `docker service update`. The registry is a closed port on each host's own loopback. */
export const faults = {
  "missing-tag": () => ["--image=127.0.0.1:9/app:missing"],
  "crash-at-once": () => ["--env-add=VERSION=crash-0"],
  "crash-after-3s": () => ["--env-add=VERSION=crash-3"],
  "crash-after-20s": () => ["--env-add=VERSION=crash-20"],
  "never-listens": () => ["--env-add=VERSION=deaf"],
  "missing-bind": () => ["--mount-add=type=bind,src=/no/such/source,dst=/data"],
  reservation: () => ["--reserve-memory=90000G"],
  "bad-file": (replicas: number) =>
    replicas === 1
      ? ["--secret-rm=good", "--secret-add=source=bad,target=key"]
      : ["--config-rm=good", "--config-add=source=bad,target=/setting"],
} satisfies Record<string, (replicas: number) => string[]>;

/** Files in /world stand for what the server depends on. A file named after its node makes that node sick. */
export const DEPENDENT_SERVER = `
works() { [ ! -e /world/down ] && [ ! -e /world/refuses-$VERSION ] && [ ! -e /world/$(hostname) ]; }
works || exit 1
mkdir /w; [ -e /world/unhealthy-$VERSION ] || echo $VERSION >/w/index.html
httpd -p 80 -h /w
while sleep 1; works; do
  [ ! -e /world/idle-$VERSION ] || exit 0
  [ ! -e /world/unhealthy-$VERSION ] || rm -f /w/index.html
done
exit 1`;

/** What a case can do to its service, whose first version is `good`, and to the directory behind /world. */
export interface CaseControls {
  readonly world: string;
  update(...args: string[]): Promise<unknown>;
  set(...files: string[]): void;
  clear(file: string): void;
  /** Waits until the update has ended, paused or rolled back. */
  decided(): Promise<unknown>;
  pause(ms: number): Promise<unknown>;
}

const NEW = "--env-add=VERSION=new";

/** The release pauses before any task starts. Then it would work, and the old version does not. */
const onlyTheNewWorks = (breakage: string) => async (controls: CaseControls) => {
  await controls.update(NEW, `--mount-add=type=bind,src=${controls.world}/later,dst=/later,ro`);
  await controls.decided();
  controls.set("later", breakage);
};

/** Good releases in a world that changes. Each ends with the version `new` able to work. */
export const changes = {
  "old-exits": onlyTheNewWorks("refuses-good"),
  "old-unhealthy": onlyTheNewWorks("unhealthy-good"),
  async "force-in-outage"(controls: CaseControls) {
    await controls.update(NEW);
    await controls.decided();
    controls.set("refuses-good", "down");
    await controls.pause(15_000);
    await controls.update("--force");
    await controls.pause(15_000);
    controls.clear("down");
  },
  async "sick-node"(controls: CaseControls) {
    controls.set("worker-2");
    await controls.pause(15_000);
    await controls.update(NEW);
  },
  async "quick-workers"(controls: CaseControls) {
    controls.set("idle-new");
    await controls.update(NEW);
    await controls.decided();
    controls.set("idle-good");
    await controls.pause(20_000);
    controls.clear("idle-new");
  },
} satisfies Record<string, (controls: CaseControls) => Promise<void>>;

export interface MatrixCell {
  readonly fault: keyof typeof faults | keyof typeof changes;
  readonly setting: keyof typeof settings;
  readonly replicas: number;
}

export const isChange = (fault: MatrixCell["fault"]): fault is keyof typeof changes => fault in changes;

/** A change needs several slots to differ in, and only a health check notices a version that is unhealthy. */
export const isMeaningful = ({ fault, setting, replicas }: MatrixCell): boolean =>
  !isChange(fault) || (replicas > 1 && (fault !== "old-unhealthy" || setting === "health-check"));

/** Whether the service has a task to spare, and its fault shows during the trial. */
export function mustKeepServing({ fault, setting, replicas }: MatrixCell): boolean {
  if (isChange(fault)) return false;
  if (fault === "crash-after-20s" || (fault === "never-listens" && setting !== "health-check")) return false;
  return setting === "start-first" || replicas > 1;
}
