/** What `skein deploy` refuses by default. The release's Compose reads each project. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: Compose substitutes these variables
import assert from "node:assert/strict";
import { mkdtempDisposableSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { DockerClients } from "../../../../src/cli/deploy/clients.ts";
import { type ComposeFlags, inspectClientFile, loadProject } from "../../../../src/cli/deploy/compose.ts";
import { copiedSecrets, secretSourceFiles } from "../../../../src/cli/deploy/copied-secrets.ts";
import { checkOverridePorts } from "../../../../src/cli/deploy/override-ports.ts";
import { unknownSwarm } from "../../../../src/cli/deploy/survey.ts";
import { DeployFindings } from "../../../../src/cli/deploy/translate/findings.ts";
import { deployedService } from "../../../../src/cli/deploy/translate/inputs.ts";
import { translateProject } from "../../../../src/cli/deploy/translate/translate.ts";
import { decodeVariableRecord, reviewVariables } from "../../../../src/cli/deploy/variables.ts";
import { type ProjectFiles, writeProjectFiles } from "../../../support/compose-project.ts";

class Project implements Disposable {
  readonly #scratch = mkdtempDisposableSync(join(tmpdir(), "skein-refusals-"));
  readonly directory = this.#scratch.path;
  record = decodeVariableRecord();

  constructor(files: ProjectFiles) {
    this.write(files);
  }

  [Symbol.dispose](): void {
    this.#scratch.remove();
  }

  write(files: ProjectFiles): void {
    writeProjectFiles(this.directory, files);
  }

  remove(name: string): void {
    rmSync(join(this.directory, name));
  }

  async read(flags: ComposeFlags = {}, Spec?: object) {
    using clients = new DockerClients({ kind: "unix", path: "/none" });
    const findings = new DeployFindings();
    const loaded = await loadProject(
      clients,
      { projectName: "shop", projectDirectory: this.directory, ...flags },
      findings,
    );
    const services = Spec ? [deployedService({ Spec: { Name: "shop_db", ...Spec } }, "")] : [];
    const stack = translateProject(
      {
        ...loaded,
        swarm: { ...unknownSwarm, services },
        isRemote: false,
        images: new Map(),
        fileAt: inspectClientFile,
      },
      findings,
    );
    await checkOverridePorts(loaded, stack);
    return { loaded, stack, problems: [...findings.problems].join("\n") };
  }

  /** Returns the refusal, and otherwise keeps the record as a deploy would. */
  async deploy(flags: ComposeFlags = {}): Promise<string> {
    const { problems, record } = reviewVariables((await this.read(flags)).loaded, this.record);
    if (problems.length === 0) this.record = record;
    return problems.join("\n");
  }
}

const compose = (db: object, top = {}) => ({ services: { db: { image: "db", ...db } }, ...top });

test("a lost variable is refused if it has no default, or if its file is missing", async () => {
  const environment = { A: "$PASSWORD-x", B: "${LEVEL:-info}", C: "$$ESCAPED", D: "${URL}", PASSED: null };
  using project = new Project({
    "compose.yaml": `# \${REMARK}\n${JSON.stringify(compose({ environment }))}`,
    ".env": "PASSWORD=hunter2\nexport LEVEL=debug\nESCAPED=1\nREMARK=1\nPASSED: 1\nINNER=1\nURL=db/${INNER}\n",
  });
  assert.equal(await project.deploy(), "");
  const origins = { INNER: ".env", LEVEL: ".env", PASSED: ".env", PASSWORD: ".env", URL: ".env" };
  assert.deepEqual(project.record, { origins, envFiles: {} });
  project.remove(".env");
  assert.match(
    await project.deploy(),
    /values from \.env for LEVEL, PASSED, PASSWORD, URL, which .* LEVEL= skein deploy$/,
  );
  project.write({ ".env": "URL=db/${INNER}\nPASSED=1" });
  assert.match(await project.deploy(), /for INNER, PASSWORD, which/);
  project.write({ ".env": "URL=\nPASSED=\nPASSWORD=" });
  assert.equal(await project.deploy(), "");
  project.remove(".env");
  assert.equal(await project.deploy(), "");
});

test("variables of a forgotten --env-file, an optional env_file and an included project count", async () => {
  const env_file = [{ path: "app.env", required: false }];
  using project = new Project({
    "compose.yaml": compose({ env_file, command: "${DATA:-dev}" }, { include: ["sub/compose.yaml"] }),
    "sub/compose.yaml": { services: { cache: { image: "cache:${TAG:-1}" } } },
    "sub/.env": "TAG=2",
    "app.env": "TOKEN=abc",
    "prod.env": "DATA=/srv",
  });
  assert.equal(await project.deploy({ envFile: [join(project.directory, "prod.env")] }), "");
  for (const name of ["sub/.env", "app.env"]) project.remove(name);
  assert.match(await project.deploy(), /prod\.env for DATA.*\n.*sub\/\.env for TAG.*\n.*app\.env for TOKEN[^\n]*$/);
});

test("a variable of another profile blocks only a deploy of that profile", async () => {
  using project = new Project({
    "compose.yaml": { services: { db: { image: "db" }, tool: { image: "tool", profiles: ["x"], command: "${KEY}" } } },
    ".env": "KEY=1\nCOMPOSE_PROFILES=x",
  });
  assert.equal(await project.deploy(), "");
  project.remove(".env");
  assert.match(await project.deploy(), /for COMPOSE_PROFILES, which/);
  assert.equal(await project.deploy({ profile: ["y"] }), "");
  assert.match(await project.deploy({ profile: ["x"] }), /for KEY, which/);
});

test("an override that Compose has found may open no port that is closed", async () => {
  using project = new Project({
    "compose.yaml": compose({ ports: ["80:80"] }),
    "compose.override.yaml": compose({ ports: ["5432:5432"] }),
  });
  assert.match((await project.read()).problems, /^services\.db: .* would open port 5432\/tcp on .* add -f \S+ -f \S+$/);
  const file = ["compose.yaml", "compose.override.yaml"].map((name) => join(project.directory, name));
  assert.equal((await project.read({ file })).problems, "");
  const EndpointSpec = { Ports: [{ Protocol: "tcp", PublishedPort: 5432, TargetPort: 5432 }] };
  assert.equal((await project.read({}, { EndpointSpec })).problems, "");
  const Labels = { "skein.publish.5432/tcp.address": "127.0.0.1" };
  assert.match((await project.read({}, { EndpointSpec, Labels })).problems, /would open port 5432/);
  project.write({ "compose.override.yaml": compose({ network_mode: "host" }) });
  assert.match((await project.read()).problems, /would open all its ports/);
  project.write({ "compose.override.yaml": compose({ command: "debug" }) });
  assert.equal((await project.read()).problems, "");
});

test("a file with the swarm's secrets is followed into the image", async () => {
  const secrets = { password: { environment: "PASSWORD" }, key: { file: "keys/tls.key" }, npm: { file: "npmrc" } };
  using project = new Project({
    "compose.yaml": compose({ build: { context: ".", secrets: ["npm"] }, secrets: ["password", "key"] }, { secrets }),
    ".env": "PASSWORD=hunter2",
    "keys/tls.key": "key",
    npmrc: "token",
  });
  const { loaded, stack } = await project.read();
  const build = loaded.project.services.db?.build ?? assert.fail();
  const both = [".env", "keys/tls.key"];
  const builder = "FROM go AS build\nWORKDIR /src\nCOPY . .\nFROM scratch\n";
  const cases: [dockerfile: string, ignored: string, expected: string[]][] = [
    ["FROM app\nCOPY . /app", "", both],
    ["FROM app\nCOPY . /app", "\uFEFF.env\r\nkeys/\r\n", []],
    ["FROM app\nCOPY . /app", "*\n!keys/*.key", ["keys/tls.key"]],
    ["FROM app\nCOPY src package*.json /app/", "", []],
    ["FROM app\nARG FROM=keys\nADD ./$FROM/ /etc", "", ["keys/tls.key"]],
    ["FROM app\nCOPY .e* /app/", "", [".env"]],
    ["FROM app\nCOPY --exclude=.env . /app", "", ["keys/tls.key"]],
    ["FROM app\nRUN --mount=target=/src make", "", []],
    ["FROM app AS base\nCOPY . /app\nFROM base", "", both],
    [`${builder}COPY --from=build /src/server /`, "", []],
    [`${builder}COPY --from=build /src /app`, "", both],
  ];
  for (const [Dockerfile, ignored, expected] of cases) {
    project.write({ Dockerfile, ".dockerignore": ignored });
    const copies = await copiedSecrets(build, secretSourceFiles(stack, loaded.variableSources));
    assert.deepEqual([...new Set(copies.map(({ source }) => source))].sort(), expected, `${Dockerfile}\n${ignored}`);
  }
});

test("other values from another file are refused while the last release's file is still there", async () => {
  const environment = { A: "${DATABASE}", B: "${LEVEL:-info}" };
  using project = new Project({
    "compose.yaml": compose({ environment }),
    ".env": "DATABASE=production",
    "staging.env": "DATABASE=staging",
    "same.env": "DATABASE='production'\nUNUSED=1",
    "verbose.env": "DATABASE=production\nLEVEL=debug",
  });
  const switched = async (...names: string[]) => {
    const { loaded } = await project.read(
      names.length > 0 ? { envFile: names.map((name) => join(project.directory, name)) } : {},
    );
    return reviewVariables(loaded, project.record).switched ?? "";
  };
  await project.deploy();
  const refusal = /read \.env, but .* DATABASE from staging\.env\. .*COMPOSE_PROJECT_NAME.*--switch-env-file$/;
  assert.match(await switched("staging.env"), refusal);
  assert.match(await switched(".env", "staging.env"), refusal);
  assert.match(await switched("verbose.env"), /for LEVEL from/);
  assert.equal(await switched("same.env"), "");
  project.write({ ".env": "DATABASE=edited\nLEVEL=debug" });
  assert.equal(await switched(), "");

  await project.deploy({ envFile: [join(project.directory, "staging.env")] });
  assert.match(await switched(), /read staging\.env, but .* DATABASE, LEVEL from \.env/);
  project.remove("staging.env");
  assert.equal(await switched(), "");
  project.record = { origins: { DATABASE: "" }, envFiles: {} };
  assert.equal(await switched(), "", "the last release had its variables from the environment");
});

test("a variable that only fills a secret counts as another file's value too", async () => {
  using project = new Project({
    "compose.yaml": compose({ secrets: ["key"] }, { secrets: { key: { environment: "KEY" } } }),
    ".env": "KEY=production",
    "staging.env": "KEY=staging",
  });
  await project.deploy();
  const { loaded } = await project.read({ envFile: [join(project.directory, "staging.env")] });
  assert.match(reviewVariables(loaded, project.record).switched ?? "", /values for KEY from staging\.env/);
});

test("a project is named after its directory only if nothing else names it", async () => {
  using project = new Project({ "compose.yaml": compose({}), "named.env": "COMPOSE_PROJECT_NAME=shop" });
  const isNamedByDirectory = async (flags: ComposeFlags = {}) => {
    using clients = new DockerClients({ kind: "unix", path: "/none" });
    const given = { projectDirectory: project.directory, ...flags };
    return (await loadProject(clients, given, new DeployFindings())).isNamedByDirectory;
  };
  assert.equal(await isNamedByDirectory(), true);
  assert.equal(await isNamedByDirectory({ projectName: "shop" }), false);
  assert.equal(await isNamedByDirectory({ envFile: [join(project.directory, "named.env")] }), false);
  project.write({ "compose.yaml": compose({}, { name: "shop" }) });
  assert.equal(await isNamedByDirectory(), false);
});
