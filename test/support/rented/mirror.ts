/** A read-only mirror of Docker Hub that serves the images of `writeArchive`'s archives. */
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer, type Server } from "node:http";

const OCI = "application/vnd.oci.image";

export async function serveArchives(address: string, port: number, archives: readonly string[]): Promise<Server> {
  const contents = new Map<string, { mediaType: string; digest: string; body: Buffer } | undefined>();
  const store = (type: string, body: Buffer) => {
    const descriptor = {
      mediaType: `${OCI}.${type}`,
      digest: `sha256:${createHash("sha256").update(body).digest("hex")}`,
    };
    contents.set(descriptor.digest, { ...descriptor, body });
    return { ...descriptor, size: body.length };
  };
  for (const archive of archives) {
    const read = (name: string) => execFileSync("tar", ["-xOf", archive, name], { maxBuffer: 2 ** 30 });
    for (const { Config, RepoTags, Layers } of JSON.parse(String(read("manifest.json")))) {
      const manifest = {
        schemaVersion: 2,
        mediaType: `${OCI}.manifest.v1+json`,
        config: store("config.v1+json", read(Config)),
        layers: Layers.map((name: string) => store("layer.v1.tar", read(name))),
      };
      const { digest } = store("manifest.v1+json", Buffer.from(JSON.stringify(manifest)));
      for (const tag of RepoTags) contents.set(tag, contents.get(digest));
    }
  }
  const server = createServer(({ url = "" }, response) => {
    const [, name, reference = ""] = /^\/v2\/(?:library\/)?(.+)\/(?:manifests|blobs)\/([^?]+)/.exec(url) ?? [];
    const found = contents.get(reference) ?? contents.get(`${name}:${reference}`);
    if (!found) return void response.writeHead(url === "/v2/" ? 200 : 404).end("{}");
    const { mediaType, digest, body } = found;
    response
      .writeHead(200, { "content-type": mediaType, "docker-content-digest": digest, "content-length": body.length })
      .end(body);
  });
  await once(server.listen(port, address), "listening");
  return server;
}
