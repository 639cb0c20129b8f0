import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { basename, relative } from "node:path";
import { test } from "node:test";
import { knownLabels } from "../../../src/base/labels/table.ts";
import { syntaxOf } from "../../../src/base/labels/values.ts";
import { keyRows } from "../../../src/cli/deploy/translate/key-table.ts";
import { doctorKinds, trackedKinds } from "../../../src/diagnostics/health/kinds.ts";
import { knownFeatures } from "../../../src/swarm/specs/feature-table.ts";
import { assertGenerated, assertGeneratedSection } from "../../support/generated.ts";

const changes = {
  "replaces tasks": "replaces the tasks",
  live: "reaches running tasks without a restart",
  "new tasks": "applies to new tasks",
  fixed: "is impossible after the network was created",
};

test("docs/reference/labels.md matches the label table", () => {
  const sections = knownLabels.map(
    ({ name, help, page, scopes, value, change, feature, needs, underDocker, ...rest }) => {
      const choices = typeof value === "string" ? [] : value.map((one) => `  - \`${one}\`: ${rest.meanings[one]}`);
      const fallback = typeof value === "string" ? rest.default : value[0];
      return [
        `## \`${name}\`\n\n${help} See [${basename(page)}](${relative("reference", page)}).\n`,
        ...(scopes.join() === "service" ? [] : [`- **On:** ${scopes.map((scope) => `${scope}s`).join(", ")}`]),
        `- **Value:**${choices.length > 0 ? "" : ` ${syntaxOf(value).replaceAll("*", "\\*")}`}`,
        ...choices.map((line) => line.replace(/\{port\|(.*?)\}/, "$1")),
        ...(fallback ? [`- **Default:** ${rest.withoutLabel ?? `\`${fallback}\``}`] : []),
        ...(change === "at once" ? [] : [`- **A change** ${changes[change]}.`]),
        ...(feature || needs ? [`- **Tasks need** ${needs ?? `a node with the feature \`${feature}\``}.`] : []),
        ...(underDocker ? [`- **Docker** ${underDocker}.`] : []),
      ].join("\n");
    },
  );
  const page = `# Labels

This page is generated: \`npm test -- unit/docs --update\`.

Set a service's labels with \`--label\` or under \`deploy.labels\` in a stack file. \`[PORT.]\` is optional, and limits a label to one
port, such as \`5432.\` or \`53/udp.\`; policy labels also take a range, such as \`8000-8100.\`.

Unless its entry says otherwise, a label belongs on a service, and a change applies at once, without a restart. Docker ignores all of them.

Skein's managers refuse a label with an invalid value, one that is set on the wrong kind of object, and one that looks like a
misspelling of those below. A label that an object already has does not block its update. Docker's managers check nothing: a node
then uses the default, except that an invalid publish label closes the service's ports, and an invalid policy label allows nothing.

${sections.join("\n\n")}
`;
  assertGenerated("docs/reference/labels.md", page);
});

test("the page that a label refers to mentions it", () => {
  const unmentioned = knownLabels.filter(({ name, page }) => {
    const text = readFileSync(new URL(`../../../docs/${page}`, import.meta.url), "utf8");
    return !text.includes(name.replace(/\[PORT\.\].*/, ""));
  });
  assert.deepEqual(
    unmentioned.map(({ name, page }) => `${page} lacks ${name}`),
    [],
  );
});

test("docs/reference/problems.md matches the table of problems", () => {
  const table = (kinds: Record<string, { check: string; level: string; remedy: string }>) =>
    [
      "| Code | Check | Level | Remedy |\n|---|---|---|---|",
      ...Object.entries(kinds).map(
        ([code, { check, level, remedy }]) =>
          `| \`${code}\` | ${check} | ${level} | ${remedy.replace(/\{(\w+)\}/g, (_, word) => word.toUpperCase())} |`,
      ),
    ].join("\n");
  const page = `# Problems

This page is generated: \`npm test -- unit/docs --update\`.

Every problem has a stable code. The level is the highest that it can have: \`bad\` if something does not work, \`warn\` if it works
but needs an operator. Only \`skein show\` lists \`info\`, which a healthy host may have too.

## Tracked all the time

\`docker info\`, \`skein show\`, \`skein watch\`, \`skein doctor\`, the console and the metric \`skein_problems\` show the same list: a
host's own problems, and on a manager those of the swarm. \`docker info\` prints the first 20.

${table(trackedKinds)}

## Found by \`skein doctor\`

These cause no alert and are not in \`skein_problems\`, except for \`listener-address\` and \`listener-missing\` when a service's task
serves none of its published ports.

${table(doctorKinds)}
`;
  assertGenerated("docs/reference/problems.md", page);
});

test("docs/internals/protocols.md matches the feature table", () => {
  const rows = knownFeatures.map(({ name, help, condition, taskObstacle }) => {
    const checks = taskObstacle ? "scheduling" : "";
    return `| \`${name}\` | ${help}${condition ? ` (needs ${condition})` : ""} | ${checks} |`;
  });
  const table = ["| Feature | The node | Restricts |", "|---|---|---|", ...rows];
  assertGeneratedSection("docs/internals/protocols.md", "features", table.join("\n"));
});

test("docs/reference/compose.md matches the table of Compose's keys", () => {
  const rows = keyRows.map(([parent, keys, { treatment, text }]) => {
    const names = keys.split(" ").map((key) => `\`${key}\``);
    return `| ${parent ? `\`${parent}\`` : "the top level"} | ${names.join(", ")} | ${treatment}${text && `: ${text}`} |`;
  });
  assertGeneratedSection(
    "docs/reference/compose.md",
    "keys",
    ["| In | Keys | Treatment |", "|---|---|---|", ...rows].join("\n"),
  );
});
