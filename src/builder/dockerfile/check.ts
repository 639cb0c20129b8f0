/** Implements BuildKit's Dockerfile lint rules, with its messages. Pure. */
import { posix } from "node:path";
import { parseReference } from "../../base/image-reference.ts";
import type { DockerfileCommand, ParsedDockerfile, Stage, Written } from "./commands.ts";
import { checkCommentAbove, commentsAbove } from "./comments.ts";
import type { Instruction } from "./lines.ts";
import { quotedWords } from "./parse.ts";
import type { CheckOptions, RuleName } from "./rules.ts";
import { nearest } from "../../base/spelling.ts";
import { hint } from "./suggest.ts";
import { usageOf } from "./variable-refs.ts";
import { dockerfileBudget, ITEM_COST } from "./budget.ts";
import type { InputBudget } from "../../base/budget.ts";

export interface DockerfileFinding {
  readonly rule: RuleName;
  readonly detail: string;
  /** The first and last line of the finding, 1-based. */
  readonly first: number;
  readonly last: number;
}

interface StageState {
  readonly variables: ReadonlyMap<string, string>;
  /** Arguments that have no value. */
  readonly declared?: ReadonlySet<string>;
  /** Whether a WORKDIR has been set. */
  readonly placed?: boolean;
  /** Whether the image sets a shell. */
  readonly shell: boolean;
  /** The base image's platform, such as "linux/arm64", and the build's. */
  readonly platforms?: { readonly image: string; readonly wanted: string };
}

/** The initial state of a stage: its base image's, or the final state of an earlier stage. */
export type StageBase = StageState | { readonly stage: number };

export interface CheckedFile {
  readonly parsed: ParsedDockerfile;
  readonly text: string;
  /** Global arguments by name, with and without the client's values. */
  readonly globals: ReadonlyMap<string, string>;
  readonly defaults: ReadonlyMap<string, string>;
  /** The client's value of an argument. */
  readonly given: (name: string) => string | undefined;
  /** By stage index. Only the stages that the build needs are checked. */
  readonly stageBases: ReadonlyMap<number, StageBase>;
  /** Undefined where there is no .dockerignore, or one with exceptions. */
  readonly ignores: ((path: string) => boolean) | undefined;
  readonly isEnabled: CheckOptions["isEnabled"];
}

interface FileCheck extends CheckedFile {
  readonly lines: readonly string[];
  readonly globalNames: ReadonlySet<string>;
  readonly budget: InputBudget;
  /** The budget for suggestions, which are left out when it is spent. */
  readonly hints: InputBudget;
}

const MAX_FINDINGS = 1_000;

function similarName({ hints }: FileCheck, name: string, known: ReadonlyMap<string, string>): string | undefined {
  return hints.trySpend(known.size * (name.length ** 2 + ITEM_COST)) ? nearest(name, [...known.keys()]) : undefined;
}

type Command = DockerfileCommand & Written;
/** `cause` is the line of the instruction that can skip the rule, if that is not the reported one. */
type Report = (rule: RuleName, detail: string, at: Pick<Instruction, "first" | "last">, cause?: number) => void;

export function checkDockerfile(checked: CheckedFile): DockerfileFinding[] {
  const file = {
    ...checked,
    lines: checked.text.split("\n"),
    globalNames: new Set(checked.parsed.args.flatMap(({ args }) => args.map(({ name }) => name))),
    budget: dockerfileBudget(),
    hints: dockerfileBudget(),
  };
  const findings: DockerfileFinding[] = [];
  // An instruction can have many findings and many comments.
  const decisions = new Map<string, boolean>();
  const report: Report = (rule, detail, { first, last }, cause = first) => {
    if (findings.length === MAX_FINDINGS) return;
    const isEnabled = decisions.get(`${rule} ${cause}`) ?? file.isEnabled(rule, checkCommentAbove(file.lines, cause));
    decisions.set(`${rule} ${cause}`, isEnabled);
    if (!isEnabled) return;
    if (!findings.some((finding) => finding.rule === rule && finding.detail === detail && finding.first === first)) {
      findings.push({ rule, detail, first, last });
    }
  };
  const { stages, warnings, args } = file.parsed;
  for (const { line } of warnings)
    report("NoEmptyContinuation", "Empty continuation line", { first: line, last: line });
  checkCasing(stages, report);
  checkNames(stages, report);
  for (const { args: declared, source } of args) {
    checkDescription(
      file,
      source,
      "ARG",
      declared.map(({ name }) => name),
      report,
    );
  }
  const done = new Map<number, StageCheck>();
  for (const [index, stage] of stages.entries()) {
    checkFrom(file, stage, report);
    const ground = file.stageBases.get(index);
    const own = ground && "stage" in ground ? done.get(ground.stage)?.end : ground;
    if (!own) continue;
    const check = new StageCheck(file, own, report);
    done.set(index, check);
    check.all(stage);
  }
  return findings.sort((a, b) => a.first - b.first);
}

const isLower = (text: string): boolean => text === text.toLowerCase();
const isUpper = (text: string): boolean => text === text.toUpperCase();

function checkCasing(stages: readonly Stage[], report: Report): void {
  const all = stages.flatMap(({ source, commands }) => [source, ...commands.map((command) => command.source)]);
  const lower = all.filter(({ keyword }) => isLower(keyword)).length;
  const upper = all.filter(({ keyword }) => isUpper(keyword)).length;
  const wanted = lower > upper ? "lowercase" : "uppercase";
  const right = lower > upper ? isLower : isUpper;
  for (const source of all) {
    if (right(source.keyword)) continue;
    const detail = `Command '${source.keyword}' should match the case of the command majority (${wanted})`;
    report("ConsistentInstructionCasing", detail, source);
  }
}

function checkNames(stages: readonly Stage[], report: Report): void {
  const seen = new Set<string>();
  for (const { name, source } of stages) {
    if (name === "") continue;
    const [, as = "", written = ""] = source.rest.split(/\s+/).filter(Boolean);
    if (!isLower(written)) report("StageNameCasing", `Stage name '${written}' should be lowercase`, source);
    const { keyword } = source;
    const same = isLower(keyword) ? isLower(as) : !isUpper(keyword) || isUpper(as);
    if (!same) report("FromAsCasing", `'${as}' and '${keyword}' keywords' casing do not match`, source);
    if (name === "context" || name === "scratch") {
      report("ReservedStageName", `Stage name should not use the same name as reserved stage "${name}"`, source);
    }
    if (seen.has(name)) {
      report("DuplicateStageName", `Duplicate stage name "${name}", stage names should be unique`, source);
    }
    seen.add(name);
  }
}

function checkFrom(file: FileCheck, { base, name, platform, source }: Stage, report: Report): void {
  const { globals, defaults, parsed } = file;
  const inFrom = (text: string) => {
    const word = usageOf(text, parsed.token, globals, file.budget);
    for (const arg of word.missing) {
      const detail = `FROM argument '${arg}' is not declared${hint(similarName(file, arg, globals))}`;
      if (!file.globalNames.has(arg)) report("UndefinedArgInFrom", detail, source);
    }
    return word;
  };
  inFrom(base);
  if (!isReference(usageOf(base, parsed.token, defaults, file.budget).result)) {
    const detail = `Default value for ARG ${base} results in empty or invalid base image name`;
    report("InvalidDefaultArgInFrom", detail, source);
  }
  if (name !== "") checkDescription(file, source, "FROM", [name], report);
  if (platform === "") return;
  const { result, found, missing } = inFrom(platform);
  if (
    found.size === 1 &&
    missing.size === 0 &&
    found.has("TARGETPLATFORM") &&
    result === globals.get("TARGETPLATFORM")
  ) {
    const detail = `Setting platform to predefined ${platform} in FROM is redundant as this is the default behavior`;
    report("RedundantTargetPlatform", detail, source);
  }
  if (found.size + missing.size > 0 || result.split("/").some((part) => name.includes(part))) return;
  const detail = `FROM --platform flag should not use constant value "${result}"`;
  report("FromPlatformFlagConstDisallowed", detail, source);
}

function isReference(text: string): boolean {
  try {
    return parseReference(text).path !== "";
  } catch {
    return false;
  }
}

/** A comment above an instruction must start with the name that the instruction defines. */
function checkDescription(
  { lines }: FileCheck,
  source: Instruction,
  instruction: string,
  names: readonly string[],
  report: Report,
): void {
  const comment = commentsAbove(lines, source.first).at(-1);
  if (!comment) return;
  if (names.includes(comment.split(" ")[0] ?? "")) return;
  const name = names.length > 1 ? "<arg_key>" : (names[0] ?? "");
  const detail = `Comment for ${instruction} should follow the format: \`# ${name} <description>\``;
  report("InvalidDefinitionDescription", detail, source);
}

const secret = /(?:_|^)(?:apikey|auth|credentials?|key|password|pword|passwd|secret|token)(?:_|$)/i;
const harmless = /(?:_|^)(?:public|file|version)(?:_|$)/i;
const scannerArgs = new Set(["BUILDKIT_SBOM_SCAN_CONTEXT", "BUILDKIT_SBOM_SCAN_STAGE"]);

class StageCheck {
  readonly #file: FileCheck;
  readonly #report: Report;
  readonly #initial: StageState;
  readonly #known: Map<string, string>;
  readonly #declared: Set<string>;
  readonly #once = new Map<string, Instruction>();
  #shell: boolean;
  #placed: boolean;

  constructor(file: FileCheck, ground: StageState, report: Report) {
    this.#file = file;
    this.#initial = ground;
    this.#report = report;
    this.#known = new Map(ground.variables);
    this.#declared = new Set(ground.declared);
    this.#shell = ground.shell;
    this.#placed = ground.placed ?? false;
  }

  /** The initial state of a stage that is based on this one. */
  get end(): StageState {
    return { variables: this.#known, declared: this.#declared, placed: this.#placed, shell: this.#shell };
  }

  all({ base, source, commands }: Stage): void {
    const { platforms } = this.#initial;
    if (platforms && platforms.image !== platforms.wanted) {
      const detail =
        `Base image ${base} was pulled with platform "${platforms.image}", ` +
        `expected "${platforms.wanted}" for current build`;
      this.#report("InvalidBaseImagePlatform", detail, source);
    }
    for (const command of commands) this.#one(command);
  }

  #one(command: Command): void {
    const { source } = command;
    this.#variables(command);
    switch (command.kind) {
      case "env":
        this.#legacy(source);
        for (const { name } of command.pairs) this.#secret("ENV", name, source);
        for (const { name, value } of command.pairs.map((pair) => ({ ...pair, value: this.#expanded(pair.value) }))) {
          this.#known.set(name, value);
        }
        return;
      case "label":
        this.#legacy(source);
        return;
      case "arg":
        checkDescription(
          this.#file,
          source,
          "ARG",
          command.args.map(({ name }) => name),
          this.#report,
        );
        for (const { name, value: own } of command.args) {
          this.#secret("ARG", name, source);
          const { given, globals } = this.#file;
          const value = given(name) ?? (own === undefined ? globals.get(name) : this.#expanded(own));
          if (value === undefined) this.#declared.add(name);
          else this.#known.set(name, value);
        }
        return;
      case "cmd":
      case "entrypoint":
        this.#only(source);
        if (command.shell && !this.#shell) {
          const detail = `JSON arguments recommended for ${source.keyword} to prevent unintended behavior related to OS signals`;
          this.#report("JSONArgsRecommended", detail, source);
        }
        return;
      case "healthcheck":
        this.#only(source);
        return;
      case "shell":
        this.#shell = true;
        return;
      case "maintainer":
        this.#report("MaintainerDeprecated", "Maintainer instruction is deprecated in favor of using label", source);
        return;
      case "workdir":
        if (!this.#placed && !this.#expanded(command.value).startsWith("/")) {
          const detail = `Relative workdir "${this.#expanded(command.value)}" can have unexpected results if the base image changes`;
          this.#report("WorkdirRelativePath", detail, source);
        }
        this.#placed = true;
        return;
      case "expose":
        for (const item of command.items) this.#port(item, source);
        return;
      case "copy":
      case "add":
        this.#ignored(command);
        return;
    }
  }

  #expanded(text: string): string {
    return usageOf(text, this.#file.parsed.token, this.#known, this.#file.budget).result;
  }

  #variables(command: Command): void {
    const { token } = this.#file.parsed;
    for (const word of wordsOf(command)) {
      for (const name of usageOf(word, token, this.#known, this.#file.budget).missing) {
        if (scannerArgs.has(name) || this.#declared.has(name)) continue;
        const detail = `Usage of undefined variable '$${name}'${hint(similarName(this.#file, name, this.#known), "$")}`;
        this.#report("UndefinedVar", detail, command.source);
      }
    }
  }

  #legacy(source: Instruction): void {
    if (quotedWords(source.rest, this.#file.parsed.token)[0]?.includes("=")) return;
    const { keyword } = source;
    const detail = `"${keyword} key=value" should be used instead of legacy "${keyword} key value" format`;
    this.#report("LegacyKeyValueFormat", detail, source);
  }

  #secret(instruction: string, name: string, source: Instruction): void {
    if (!secret.test(name) || harmless.test(name)) return;
    const detail = `Do not use ARG or ENV instructions for sensitive data (${instruction} "${name}")`;
    this.#report("SecretsUsedInArgOrEnv", detail, source);
  }

  /** Checks an instruction that a stage should have only once. The earlier occurrence is reported: it has no effect. */
  #only(source: Instruction): void {
    const kind = source.keyword.toUpperCase();
    const before = this.#once.get(kind);
    this.#once.set(kind, source);
    if (!before) return;
    const detail = `Multiple ${source.keyword} instructions should not be used in the same stage because only the last one will be used`;
    this.#report("MultipleInstructionsDisallowed", detail, before, source.first);
  }

  #port(item: string, source: Instruction): void {
    const [, protocol = ""] = item.split("/");
    if (!isLower(protocol)) {
      const detail = `Defined protocol '${item}' in EXPOSE instruction should be lowercase`;
      this.#report("ExposeProtoCasing", detail, source);
    }
    if (!item.includes(":") || item.includes("$")) return;
    const detail = `EXPOSE instruction should not define an IP address or host-port mapping, found '${item}'`;
    this.#report("ExposeInvalidFormat", detail, source);
  }

  #ignored({ kind, from, sources, source }: Extract<Command, { kind: "copy" | "add" }>): void {
    const { ignores } = this.#file;
    if (!ignores || from !== "") return;
    for (const path of sources
      .filter((written) => !/:\/\/|^git@|\$/.test(written))
      .map((written) => posix.normalize(written))) {
      if ([".", "./", "/"].includes(path) || !ignores(path)) continue;
      const verb = kind === "add" ? "Add" : "Copy";
      this.#report("CopyIgnoredFile", `Attempting to ${verb} file "${path}" that is excluded by .dockerignore`, source);
    }
  }
}

/** Returns the words that are subject to variable expansion. */
function wordsOf(command: Command): readonly string[] {
  switch (command.kind) {
    case "env":
    case "label":
      return command.pairs.flatMap(({ name, value }) => [name, value]);
    case "arg":
      return command.args.flatMap(({ value }) => value ?? []);
    case "copy":
    case "add":
      return [
        ...[...command.sources, command.dest, command.chown, command.chmod],
        ...command.documents.flatMap(({ expand, content }) => (expand ? [content] : [])),
      ];
    case "expose":
    case "volume":
      return command.items;
    case "workdir":
    case "user":
    case "stopsignal":
      return [command.value];
    default:
      return [];
  }
}
