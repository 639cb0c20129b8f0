/** Nodes with in-memory image stores, joined by the real relay over loopback connections. "m" is the manager. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NodeSchema, type Service, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../src/base/log.ts";
import { connectionPair } from "../../../../../src/base/net/connection-pair.ts";
import { formatPlatform, hostPlatform } from "../../../../../src/base/platform.ts";
import { systemClock } from "../../../../../src/base/time/clock.ts";
import { ImageRelay } from "../../../../../src/engine/swarm/images/relay.ts";
import { holds, sendImage } from "../../../../../src/engine/swarm/images/send.ts";
import { describeTag } from "../../../../../src/engine/swarm/images/survey.ts";
import type { ImageHost } from "../../../../../src/engine/swarm/images/types.ts";
import { sha256 } from "../../../../../src/runtime/images/content.ts";
import { parseManifest } from "../../../../../src/runtime/images/manifest.ts";
import type { BlobSource, ImageStore, RegistryAuth, TaggedImage } from "../../../../../src/runtime/types.ts";
import type { ControlApi, SwarmNode } from "../../../../../src/swarm/types.ts";

export const PLATFORM = formatPlatform(hostPlatform());
const NOW = 10_000;
const CHUNK = 1 << 18;

export function makeImage(bytes = 1_000) {
  const [config, layer] = [randomBytes(16), randomBytes(bytes)];
  const descriptor = (blob: Buffer) => ({ digest: sha256(blob), size: blob.length });
  const manifest = Buffer.from(
    JSON.stringify({ schemaVersion: 2, config: descriptor(config), layers: [descriptor(layer)] }),
  );
  const blobs = new Map([manifest, config, layer].map((blob) => [sha256(blob), blob]));
  return { id: sha256(config), top: sha256(manifest), layer: sha256(layer), blobs };
}

export class FakeImageStore {
  /** By the reference under which they are offered. */
  readonly images = new Map<string, ReturnType<typeof makeImage>>();
  tag: TaggedImage | undefined;
  createdMs = 0;
  /** How far the node's clock is ahead. */
  skewMs = 0;
  /** By repo digest. */
  readonly pulled = new Map<string, TaggedImage>();
  bytesRead = 0;
  openOffers = 0;
  /** The names and the digests of the layers of the last image taken. */
  taken: { names: readonly string[]; layers: string[] } | undefined;
  /** Called for each chunk of a layer that arrives. */
  onChunk = async () => {};

  tagged = async (name: string) => (name.includes("@") ? this.pulled.get(name) : this.tag);
  find = async (ref: string) => ({
    id: ref,
    references: [],
    repoDigests: [...this.pulled].flatMap(([name, { variants }]) => (variants[0]?.id === ref ? name : [])),
    created: new Date(this.createdMs).toISOString(),
  });
  /** The tag's digest in the registry, or the registry's error. */
  registry: string | Error = new Error("denied");
  /** The user of each lookup. */
  readonly lookups: (string | undefined)[] = [];
  async distribution(_: string, { auth }: { auth?: RegistryAuth }) {
    this.lookups.push(auth?.username);
    if (this.registry instanceof Error) throw this.registry;
    return { descriptor: { digest: this.registry } };
  }

  async offer(reference: string) {
    const image = this.images.get(reference);
    if (!image) return undefined;
    this.openOffers++;
    const count = (bytes: number) => (this.bytesRead += bytes);
    return {
      top: image.top,
      sizes: new Map([...image.blobs].map(([digest, { length }]) => [digest, length])),
      async *read(digest: string, offset: number) {
        const blob = image.blobs.get(digest) ?? Buffer.alloc(0);
        for (let at = offset; at < blob.length; at += CHUNK) {
          count(Math.min(CHUNK, blob.length - at));
          yield blob.subarray(at, at + CHUNK);
        }
      },
      [Symbol.asyncDispose]: async () => void this.openOffers--,
    };
  }

  async take(source: BlobSource, top: string, { names }: { names: readonly string[] }): Promise<string> {
    const { config, layers } = parseManifest((await source.manifest(top)).bytes);
    const download = async ({ digest, size }: typeof config) => {
      const parts: Uint8Array[] = [];
      for await (const part of source.blob(digest, size)) {
        parts.push(part);
        await this.onChunk();
      }
      return sha256(Buffer.concat(parts));
    };
    this.taken = { names, layers: await Promise.all(layers.map(download)) };
    return config.digest;
  }
}

export class ImageSwarm implements Disposable {
  readonly tasks: Task[] = [];
  readonly services: Service[] = [];
  readonly nodes = ["m", "w1", "w2", "w3"].map((id) =>
    create(NodeSchema, {
      id,
      spec: {},
      status: { state: NodeStatus_State.READY },
      ...(id === "m" && { managerStatus: {} }),
      description: {
        hostname: id,
        engine: {
          plugins: [
            { type: "Feature", name: "image-transfer" },
            { type: "Manager", name: "skein" },
          ],
        },
      },
    }),
  );
  readonly #stores = new Map(this.nodes.map(({ id }) => [id, new FakeImageStore()]));
  readonly #sockets = new Set<Socket>();
  readonly #relay = new ImageRelay(this.host("m"));

  readonly control = {
    catchUp: async () => {},
    tasks: () => this.tasks,
    incomingTasks: () => [],
    services: () => this.services,
    internalSecrets: () => [],
    nodes: () => this.nodes,
    node: (id: string) => this.nodes.find((node) => node.id === id),
    connect: async (id: string) => {
      const [mine, theirs] = connectionPair();
      const serve = createHttpServer(async ({ url = "" }, response) => {
        response.end(JSON.stringify((await this.#answer(id, new URL(url, "http://node"))) ?? null));
      });
      serve.emit("connection", theirs);
      return mine;
    },
  } as unknown as ControlApi;

  #answer(id: string, { pathname, searchParams }: URL): Promise<unknown> {
    const { name = "", reference = "", manager = "", token = "" } = Object.fromEntries(searchParams);
    const [host, platform] = [this.host(id), hostPlatform()];
    if (pathname.endsWith("/tag")) return describeTag(host, name);
    if (pathname.endsWith("/clock")) return Promise.resolve(host.clock.now());
    if (pathname.endsWith("/holds")) return holds(host, reference, platform);
    return sendImage(host, { reference, platform, managerId: manager, token }).then(() => ({}));
  }

  store(id: string): FakeImageStore {
    return this.#stores.get(id) ?? new FakeImageStore();
  }

  host(nodeId: string): ImageHost {
    const local = {
      state: "active",
      nodeId,
      isManager: nodeId === "m",
      remoteManagers: [{ nodeId: "m", addr: "m:2377" }],
    };
    const clock = { ...systemClock, now: () => NOW + this.store(nodeId).skewMs };
    const node = { local: () => local, control: () => this.control, dialImages: () => this.#dial(nodeId) };
    return {
      store: this.store(nodeId) as unknown as ImageStore,
      node: () => node as unknown as SwarmNode,
      isSilent: () => false,
      events: { emit() {} },
      clock,
      log: nullLogger,
    };
  }

  async #dial(nodeId: string): Promise<Socket> {
    const server = createServer((socket) => {
      server.close();
      this.#sockets.add(socket);
      void this.#relay.accept(socket, nodeId);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
    await once(socket, "connect");
    return socket;
  }

  addTask(
    nodeId: string,
    container: MessageInitShape<typeof ContainerSpecSchema>,
    state = TaskState.PREPARING,
    serviceId = "s",
  ): Task {
    const task = create(TaskSchema, {
      nodeId,
      serviceId,
      status: { state },
      spec: { runtime: { case: "container", value: container } },
    });
    this.tasks.push(task);
    return task;
  }

  cutConnections(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  [Symbol.dispose](): void {
    this.cutConnections();
  }
}
