/** A laptop and servers, with local stand-ins for Docker Hub, DNS, a CA, S3, a chat and Skein's repository. */
import { cpSync, mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { alertReceiver } from "../alerts.ts";
import { cloneWorkingTree } from "../clone.ts";
import { serveBucket } from "../dump-images.ts";
import { serveNames, startPebble } from "../https/authority.ts";
import { httpsArchive } from "../https/images.ts";
import { openSite } from "../machine.ts";
import { packageOf, version } from "../package.ts";
import { PackageProxy } from "../package-proxy.ts";
import { standInArchive } from "../stand-ins.ts";
import { serveArchives } from "./mirror.ts";
import { Workstation } from "./servers.ts";

export async function openWorld(held: AsyncDisposableStack, subnet: string, certificateSeconds?: number) {
  const deb = packageOf(version);
  const archives = [await standInArchive("busybox"), await httpsArchive("proxy")];
  const site = held.use(await openSite(subnet));
  const outside = site.connect();
  /** The servers of a lab's tests need only its gateway. */
  const asLab = { lab: { spec: { gateway: outside, hosts: [] } } } as never;
  const records = new Map<string, string[]>();
  held.use(await serveNames(asLab, records));
  const pebble = held.use(await startPebble(asLab, 14_000, certificateSeconds));
  const chat = held.use(await alertReceiver(asLab));
  const storage = held.adopt(mkdtempSync(join(tmpdir(), "skein-s3-")), removeTree);
  const bucket = held.use(await serveBucket(storage, outside));
  held.use(await serveArchives(outside, 5000, [...archives, ...bucket.archives]));

  const laptop = await Workstation.boot(site);
  const { root } = laptop.machine;
  await laptop.machine.run("useradd -m -s /bin/bash runner");
  held.use(new PackageProxy(site.gateway.netns, site.gateway.address)).configure(root, ["home/anna", "home/runner"]);
  cloneWorkingTree(join(root, "srv/skein"));
  cpSync(deb, join(root, "srv/packages", basename(deb)));
  cpSync(pebble.caFile, join(root, "srv/ca.pem"));
  await laptop.machine.run(`set -e
    chmod -R a+rX /srv && git config --system safe.directory '*' && update-ca-certificates
    echo export NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt >/etc/profile.d/certificates.sh
    echo nameserver ${outside} >/etc/resolv.conf`);

  async function rent(name: string) {
    const server = await laptop.rent(name);
    await server.run(`echo nameserver ${outside} >/etc/resolv.conf && mkdir /etc/docker &&
      echo '{ "registry-mirrors": ["http://${outside}:5000"] }' >/etc/docker/daemon.json`);
    return server;
  }
  return { laptop, rent, records, pebble, chat, bucket: bucket.url, plainBucket: bucket.plainUrl };
}
