/** Frontend subrequests (`--check`, `--call`): queries about a Dockerfile that do not build it. */
import { invalid } from "../../base/errors.ts";
import { aboutRule, ruleUrl } from "../dockerfile/rules.ts";
import type { BuildEvent, Builder, BuildOutline, BuildRequest, BuildTarget, CheckReport } from "../types.ts";
import type { SourceText } from "./failure.ts";

const VERSION = "1.0.0";

export type SubrequestResult = Readonly<Record<string, string>>;

const DESCRIBE = "frontend.subrequests.describe";
const described = [
  {
    name: "frontend.outline",
    description: "List all parameters current build target supports",
    opts: [{ name: "target", description: "Target build stage" }],
  },
  { name: "frontend.targets", description: "List all targets current build supports", opts: [] },
  { name: DESCRIBE, description: "List available subrequest types", opts: null },
];

interface Subrequest {
  readonly builder: Builder;
  readonly request: BuildRequest;
  readonly emit: (event: BuildEvent) => void;
  /** Returns the Dockerfile, once it has been read. */
  readonly source: () => SourceText | undefined;
}

const handlers: Record<string, (subrequest: Subrequest) => Promise<SubrequestResult>> = {
  "frontend.lint": async ({ builder, request, emit, source }) =>
    lintResult(await builder.check(request, emit), source()),
  "frontend.outline": async ({ builder, request, emit, source }) =>
    outlineResult(await builder.outline(request, emit), source()),
  "frontend.targets": async ({ builder, request, emit, source }) =>
    targetsResult(await builder.targets(request, emit), source()),
  [DESCRIBE]: async () => describeResult(),
};

/** Returns the handler of a subrequest. Throws if the name is unknown. */
export function handleSubrequest(name: string): (subrequest: Subrequest) => Promise<SubrequestResult> {
  const handler = Object.hasOwn(handlers, name) ? handlers[name] : undefined;
  if (!handler) throw invalid(`unsupported request ${name}`);
  return handler;
}

function describeResult(): SubrequestResult {
  const fields = ["result.json", "result.txt"].map((name) => ({ name, description: "" }));
  const all = described.map(({ name, description, opts }) => ({
    name,
    version: VERSION,
    type: "rpc",
    description,
    opts,
    inputs: null,
    metadata: fields,
    refs: null,
  }));
  const rows = described.map(({ name, description }) => [name.replace(/^frontend\./, ""), VERSION, description]);
  return resultOf(all, table([["NAME", "VERSION", "DESCRIPTION"], ...rows], 1));
}

const resultOf = (document: unknown, text: string): SubrequestResult => ({
  "result.json": JSON.stringify(document, null, 2),
  "result.txt": text,
  version: VERSION,
});

/** Aligns columns like Go's tabwriter. */
function table(rows: readonly (readonly string[])[], gap: number): string {
  const widths = (rows[0] ?? []).map((_, column) => Math.max(...rows.map((row) => row[column]?.length ?? 0)) + gap);
  const line = (row: readonly string[]) =>
    row.map((cell, column) => (column === row.length - 1 ? cell : cell.padEnd(widths[column] ?? 0))).join("");
  return rows.map((row) => `${line(row)}\n`).join("");
}

/** Returns a source location in BuildKit's form, with one range per line. Line 0 means that there is no location. */
const locationOf = (first: number, last = first) =>
  first === 0
    ? {}
    : {
        ranges: Array.from({ length: last - first + 1 }, (_, index) => ({
          start: { line: first + index },
          end: { line: first + index },
        })),
      };
const sourcesOf = (source: SourceText | undefined) => [Buffer.from(source?.text ?? "").toString("base64")];
/** Drops empty fields, like Go's omitempty. */
const filled = (fields: Readonly<Record<string, string | boolean>>) =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== "" && value !== false));

function outlineResult(
  { name, description, args, secrets, agents }: BuildOutline,
  source?: SourceText,
): SubrequestResult {
  const mounts = (all: BuildOutline["secrets"]) =>
    all.map(({ line, ...mount }) => ({ ...filled(mount), location: locationOf(line) }));
  const document = {
    ...filled({ name, description }),
    ...(args.length > 0 && {
      args: args.map(({ line, name, description, value }) => ({
        ...filled({ name, description, value }),
        location: locationOf(line),
      })),
    }),
    ...(secrets.length > 0 && { secrets: mounts(secrets) }),
    ...(agents.length > 0 && { ssh: mounts(agents) }),
    sources: sourcesOf(source),
  };
  const head = [
    ...(name === "" ? [] : [["TARGET:", name]]),
    ...(description === "" ? [] : [["DESCRIPTION:", description]]),
  ];
  const shown = (title: string, all: BuildOutline["secrets"]) =>
    all.length === 0
      ? []
      : [table([[title, "REQUIRED"], ...all.map(({ name, required }) => [name, required ? "true" : ""])], 3)];
  const parts = [
    ...(head.length > 0 ? [table(head, 1)] : []),
    ...(args.length > 0
      ? [
          table(
            [["BUILD ARG", "VALUE", "DESCRIPTION"], ...args.map((arg) => [arg.name, arg.value, arg.description])],
            3,
          ),
        ]
      : []),
    ...shown("SECRET", secrets),
    ...shown("SSH", agents),
  ];
  return resultOf(document, parts.join("\n"));
}

function targetsResult(targets: readonly BuildTarget[], source?: SourceText): SubrequestResult {
  const document = {
    targets: targets.map(({ name, description, last, base, platform, line }) => ({
      ...filled({ name, default: last, description, base, platform }),
      location: locationOf(line),
    })),
    sources: sourcesOf(source),
  };
  const rows = targets.map(({ name, description, last }) => [
    last ? (name === "" ? "(default)" : `${name} (default)`) : name,
    description,
  ]);
  return resultOf(document, table([["TARGET", "DESCRIPTION"], ...rows], 1));
}

function lintResult({ findings, error }: CheckReport, source: SourceText | undefined): SubrequestResult {
  const warnings = findings.map(({ rule, detail, first, last }) => ({
    ruleName: rule,
    description: aboutRule(rule),
    ...(ruleUrl(rule) && { url: ruleUrl(rule) }),
    detail,
    location: locationOf(first, last),
  }));
  const { name = "Dockerfile", text = "" } = source ?? {};
  const document = {
    warnings: warnings.length > 0 ? warnings : null,
    sources: [{ filename: name, data: Buffer.from(text).toString("base64"), language: "Dockerfile" }],
    ...(error && { buildError: { message: error.message, location: locationOf(error.line) } }),
  };
  const shown = warnings.map(
    ({ ruleName, url, detail }) => `\nWARNING: ${ruleName}${url ? ` - ${url}` : ""}\n${detail}\n`,
  );
  return {
    ...resultOf(document, shown.join("")),
    "result.statuscode": findings.length > 0 || error ? "1" : "0",
  };
}
