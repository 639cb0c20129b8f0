import assert from "node:assert/strict";
import { test } from "node:test";
import { apiRoutes } from "../../../src/api/index.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { assertGenerated } from "../../support/generated.ts";
import { generateOpenApi } from "../../support/openapi.ts";
import { fakeBuilder, fakeBuildkit, testHost } from "../engine/fakes.ts";

/** The steps that managers ask of nodes, which no user calls. */
const betweenNodes =
  /\/v1\/(?:transfers|images|https\/node|doctor\/(?:facts|listeners)|node\/port-probe|trace\/\{step|problems|store)\b/;
/** The other sentences describe parameters. */
const firstSentence = (text: string) => text.split(/(?<=\.) /)[0];

test("docs/openapi.json describes exactly the routes that the daemon serves, and docs/reference/api.md those for users", async () => {
  const document = generateOpenApi();
  const paths = document.paths as Record<string, Record<string, { summary: string; "x-remote"?: true }>>;
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, rest]) => ({ route: `${method.toUpperCase()} ${path}`, ...rest })),
  );
  await using host = await testHost();
  const served = apiRoutes({
    ...host,
    builder: fakeBuilder,
    buildkit: fakeBuildkit,
    log: nullLogger,
    interfaces: () => [],
  })
    .filter(({ pattern }) => pattern.startsWith("/skein/"))
    .map(({ method, pattern, remote }) => `${method} ${pattern.replace(/:(\w+)\*?/g, "{$1}")} ${remote !== undefined}`);
  assert.deepEqual(operations.map((one) => `${one.route} ${"x-remote" in one}`).sort(), served.sort());
  assert.deepEqual(
    operations.filter(({ summary }) => summary === ""),
    [],
    "each route needs a comment above it",
  );
  assertGenerated("docs/openapi.json", `${JSON.stringify(document, undefined, 1)}\n`);
  const rows = operations
    .filter(({ route }) => !betweenNodes.test(route))
    .map((one) => `| \`${one.route}\` | ${firstSentence(one.summary)} | ${"x-remote" in one ? "yes" : ""} |`);
  const page = `# API

The daemon serves these routes next to Docker's, on the same sockets. [openapi.json](../openapi.json) has their full descriptions, parameters and
response schemas. Both files are generated: \`npm test -- unit/docs --update\`. Later versions only add routes, fields and values.

\`\`\`sh
curl --unix-socket /run/skein/docker.sock http://skein/skein/v1/status
\`\`\`

A manager can call the remote routes on [any other node](../internals/protocols.md#reverse-tunnels). Only openapi.json lists the requests that
managers make for themselves.

| Route | Purpose | Remote |
|---|---|---|
${rows.join("\n")}
`;
  assertGenerated("docs/reference/api.md", page);
});
