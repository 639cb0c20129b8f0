import assert from "node:assert/strict";
import { test } from "node:test";
import { packageUrl, provenanceOf } from "../../../../src/builder/attest/provenance.ts";
import { frontendOptions } from "../../../../src/builder/buildkit/attributes.ts";

const platform = { os: "linux", architecture: "arm64", variant: "" };
const manifest = `sha256:${"a".repeat(64)}`;
const facts = {
  id: "id",
  startedAt: 0,
  endedAt: 1000,
  complete: false,
  locals: ["context"],
  context: undefined,
  materials: [{ uri: "pkg:docker/alpine@3", digest: { sha256: "b" } }],
  dockerfile: { path: "Dockerfile", text: "FROM alpine" },
};

interface Statement {
  readonly subject: { readonly name: string; readonly digest: object }[];
  readonly predicate: Record<string, Record<string, unknown>>;
}

function statementFor(attest: string): { type: string; text: string; document: Statement } {
  const attributes = { "attest:provenance": attest, "build-arg:TOKEN": "hush", target: "app", platform: "linux/arm64" };
  const { provenance } = frontendOptions(attributes);
  assert.ok(provenance);
  const subject = { names: ["docker.io/library/app:1"], platform, manifest };
  const { predicateType: type, bytes } = provenanceOf(subject, provenance, facts);
  return { type, text: bytes.toString(), document: JSON.parse(bytes.toString()) as Statement };
}

test("provenance lists the inputs, and mode=min omits build arguments", () => {
  const { type, text, document } = statementFor("mode=min,builder-id=https://ci.example.com/1");
  assert.equal(type, "https://slsa.dev/provenance/v0.2");
  const digest = { sha256: "a".repeat(64) };
  assert.deepEqual(document.subject, [{ name: "pkg:docker/app@1?platform=linux%2Farm64", digest }]);
  assert.deepEqual(document.predicate.builder, { id: "https://ci.example.com/1" });
  assert.deepEqual(document.predicate.materials, facts.materials);
  assert.doesNotMatch(text, /hush/);
  assert.match(text, /"parameters":false/);
  assert.match(statementFor("mode=max").text, /"build-arg:TOKEN":"hush"/);
  assert.equal(statementFor("mode=min,version=v1").type, "https://slsa.dev/provenance/v1");
});

test("provenance is only generated on request, and other attestations are refused by name", () => {
  const of = (text: string) => frontendOptions({ "attest:provenance": text }).provenance;
  assert.equal(of("disabled=true"), undefined);
  // buildx adds these options to every build.
  assert.equal(of("mode=min,inline-only=true"), undefined);
  assert.throws(() => of("mode=some"), /invalid mode "some"/);
  assert.throws(() => of("capture-usage=true"), /does not support capture-usage/);
  assert.throws(() => frontendOptions({ "attest:sbom": "" }), /does not support attestations of type sbom/);
  assert.throws(() => frontendOptions({ "attest:other": "" }), /unknown attestation type "other"/);
});

test("provenance masks the login of every URL, and leaves digests alone", () => {
  const url = "https://user:hu@sh@example.com/lib.git";
  const image = `docker-image://alpine:3@${manifest}`;
  const given = {
    "context:lib": url,
    "context:base": image,
    "vcs:source": "https://hush@example.com/app.git",
    "build-arg:A": `x ${url}`,
  };
  const withUrls = {
    ...facts,
    context: { uri: url },
    materials: [{ uri: url }],
    dockerfile: { path: "D", text: `ADD ${url} /` },
  };
  for (const attest of ["mode=min", "mode=max", "mode=max,version=v1"]) {
    const { provenance } = frontendOptions({ ...given, "attest:provenance": attest });
    assert.ok(provenance);
    const text = provenanceOf({ names: [], platform, manifest }, provenance, withUrls).bytes.toString();
    const dockerfile = Buffer.from(/"data":"(.*?)"/.exec(text)?.[1] ?? "", "base64").toString();
    assert.doesNotMatch(text + dockerfile, /hush|sh@|user/);
    assert.ok(text.includes('"context:lib":"https://xxxxx:xxxxx@example.com/lib.git"') && text.includes(image));
  }
});

test("images have package URLs", () => {
  assert.equal(packageUrl("docker.io/library/alpine:3", platform), "pkg:docker/alpine@3?platform=linux%2Farm64");
  assert.equal(
    packageUrl("localhost:5000/team/app:1", platform),
    "pkg:docker/localhost%3A5000/team/app@1?platform=linux%2Farm64",
  );
});
