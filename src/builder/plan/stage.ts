/**
 * Plans one stage, instruction by instruction: expands variables, updates the image configuration, and turns
 * instructions that write files into work items. Nothing is executed here.
 */
import { createHash } from "node:crypto";
import { posix } from "node:path";
import { invalid, messageOf } from "../../base/errors.ts";
import type { Copy, DockerfileCommand, Run, Written } from "../dockerfile/commands.ts";
import { expandWord, expandWords } from "../dockerfile/expand.ts";
import { chomped, DockerfileError, hereDocument } from "../dockerfile/lines.ts";
import { literally } from "../files/patterns.ts";
import { gitOf } from "./git-url.ts";
import { DEFAULT_PATH, expandExposedPorts, type ImageDraft, setEnv } from "./image-config.ts";
import { isSeeded, parseMount } from "./mounts.ts";
import type { CopyWork, Origin, PlannedMount, RunWork, StepPlan, Work } from "./types.ts";
import { ITEM_COST } from "../dockerfile/budget.ts";
import type { InputBudget } from "../../base/budget.ts";

export interface StageContext {
  readonly index: number;
  /** The stage's display name; "" if the only stage needs none. */
  readonly shown: string;
  /** The stage's platform, in a multi-platform build. */
  readonly where: string;
  /** A prefix that distinguishes steps with identical text. */
  readonly scope: string;
  /** The escape character. */
  readonly token: string;
  readonly draft: ImageDraft;
  /** Shared by all stages. */
  readonly budget: InputBudget;
  /** The client's build arguments, by name. */
  readonly buildArgs: ReadonlyMap<string, string | undefined>;
  /** The arguments before the first FROM, and the platform arguments. */
  readonly globalArgs: ReadonlyMap<string, string>;
  /** The ARGs that the parent stage declared. */
  readonly inherited: ReadonlyMap<string, string>;
  /** The ARG and ENV values at the end of the parent stage. */
  readonly variables: ReadonlyMap<string, string>;
  readonly allow: readonly string[];
  /** Resolves a `--from` value. */
  readonly origin: (from: string) => Origin;
  /** Records that a context path is used. */
  readonly uses: (origin: Origin, path: string) => void;
  readonly onArgUsed: (arg: string) => void;
}

const HISTORY = "buildkit.dockerfile.v0";

export class StagePlanner {
  readonly #ctx: StageContext;
  readonly #draft: ImageDraft;
  /** The environment of RUN: the image's variables and the arguments. */
  readonly #env = new Map<string, string>();
  /** Declared arguments. */
  readonly args: Map<string, string>;
  #user: string;
  readonly steps: StepPlan[] = [];
  #shownAs = 0;
  #total: number;

  constructor(ctx: StageContext, total: number) {
    this.#ctx = ctx;
    this.#draft = ctx.draft;
    this.#total = total;
    this.args = new Map(ctx.inherited);
    const { config } = this.#draft;
    if (!config.Env?.some((variable) => variable.startsWith("PATH="))) setEnv(config, "PATH", DEFAULT_PATH);
    // The image's variables override the arguments of the parent stage.
    for (const [name, value] of ctx.variables) this.#env.set(name, value);
    for (const entry of config.Env ?? []) {
      const equals = entry.indexOf("=");
      this.#env.set(equals < 0 ? entry : entry.slice(0, equals), equals < 0 ? "" : entry.slice(equals + 1));
    }
    this.#user = config.User ?? "";
  }

  get variables(): ReadonlyMap<string, string> {
    return this.#env;
  }

  /** Takes the next step number, and returns a progress label such as "[linux/arm64 build 2/5] RUN make". */
  named(text: string): Pick<StepPlan, "name" | "description"> {
    this.#shownAs++;
    const { shown, where } = this.#ctx;
    const place = `${String(this.#shownAs).padStart(String(this.#total).length)}/${this.#total}`;
    const inStage = shown && `${shown} `;
    const description = `[${inStage}${place}] ${text}`;
    return { description, name: where === "" ? description : `[${where} ${inStage}${place}] ${text}` };
  }

  add(command: DockerfileCommand & Written, trigger: boolean): void {
    const { source } = command;
    const before = this.#draft.history.length;
    try {
      const work = this.#dispatch(command);
      if (work) this.#ctx.budget.spend(this.#user.length + this.#ctx.shown.length);
      const text = `${trigger ? "ONBUILD " : ""}${this.#shown(command)}`;
      this.steps.push({
        id: stepId(this.#ctx.index, this.steps.length + 1, this.#ctx.scope + source.text),
        ...(work ? this.named(text) : { name: text, description: text }),
        text: source.text,
        lines: { first: source.first, last: source.last },
        ...(work && { work }),
        entry: this.#draft.history.length > before ? before : undefined,
      });
    } catch (error) {
      throw new DockerfileError(source.first, messageOf(error));
    }
  }

  readonly #variables = (name: string): string | undefined => this.#env.get(name);

  #word = (text: string): string =>
    expandWord(text, this.#variables, { token: this.#ctx.token, budget: this.#ctx.budget });

  #absolute(path: string): string {
    const directory = this.#draft.config.WorkingDir ?? "";
    this.#ctx.budget.spend((directory.length + path.length) * ITEM_COST);
    return posix.resolve("/", directory, path);
  }

  #withEntries<T>(known: Record<string, T> | null | undefined, added: readonly (readonly [string, T])[]) {
    this.#ctx.budget.spend((Object.keys(known ?? {}).length + added.length) * ITEM_COST);
    return { ...known, ...Object.fromEntries(added) };
  }

  #shown({ kind, source }: DockerfileCommand & Written): string {
    const { token, budget } = this.#ctx;
    const text = source.text.replace(/^\S+/, (keyword) => keyword.toUpperCase());
    const summary = source.documents[0] && kind === "run" ? ` (${summaryOf(source.documents[0].content)})` : "";
    try {
      return (
        expandWord(text, this.#variables, {
          token,
          budget,
          keepUnset: true,
          keepQuotes: kind === "run",
          keepEscapes: true,
        }) + summary
      );
    } catch {
      return text + summary;
    }
  }

  #note(text: string, layer = false): void {
    this.#ctx.budget.spend(text.length);
    this.#draft.history.push({ created_by: text, comment: HISTORY, ...(!layer && { empty_layer: true }) });
  }

  #dispatch(command: DockerfileCommand & Written): Work | undefined {
    const { config } = this.#draft;
    switch (command.kind) {
      case "env": {
        const pairs = command.pairs.map(({ name, value }) => [this.#word(name), this.#word(value)] as const);
        for (const [name, value] of pairs) {
          this.#env.set(name, value);
          this.#ctx.budget.spend(config.Env?.length ?? 0);
          setEnv(config, name, value);
        }
        this.#note(`ENV ${pairs.map((pair) => pair.join("=")).join(" ")}`);
        return undefined;
      }
      case "label": {
        const pairs = command.pairs.map(({ name, value }) => [this.#word(name), this.#word(value)] as const);
        config.Labels = this.#withEntries(config.Labels, pairs);
        this.#note(`LABEL ${pairs.map((pair) => pair.join("=")).join(" ")}`);
        return undefined;
      }
      case "arg":
        this.#arg(command.args);
        return undefined;
      case "workdir": {
        const written = this.#word(command.value);
        const path = this.#absolute(written);
        // BuildKit stores an absolute path as it is written.
        config.WorkingDir = written.startsWith("/") ? written : path;
        this.#note(`WORKDIR ${config.WorkingDir}`, path !== "/");
        return path === "/" ? undefined : { kind: "directory", path, user: this.#user };
      }
      case "user":
        this.#user = this.#word(command.value);
        config.User = this.#user;
        this.#note(`USER ${this.#user}`);
        return undefined;
      case "cmd":
      case "entrypoint": {
        const args = this.#commandLine(command.shell, command.args);
        if (command.kind === "cmd") {
          config.Cmd = args;
          // This has no effect on Linux, but Docker sets it in every image that it builds.
          config.ArgsEscaped = true;
        } else {
          config.Entrypoint = args.length > 0 ? args : null;
          if (!this.steps.some(({ text }) => /^cmd\s/i.test(text))) delete config.Cmd;
        }
        this.#note(`${command.kind.toUpperCase()} [${args.map((word) => JSON.stringify(word)).join(" ")}]`);
        return undefined;
      }
      case "healthcheck":
        config.Healthcheck = command.check;
        this.#note(command.source.text);
        return undefined;
      case "expose": {
        const { token, budget } = this.#ctx;
        const ports = command.items
          .flatMap((item) => expandWords(item, this.#variables, { token, budget }))
          .flatMap((item) => {
            const range = expandExposedPorts(item);
            budget.spend(range.length * ITEM_COST);
            return range;
          });
        config.ExposedPorts = this.#withEntries(
          config.ExposedPorts,
          ports.map((port) => [port, {}]),
        );
        this.#note(`EXPOSE [${ports.join(" ")}]`);
        return undefined;
      }
      case "volume": {
        const paths = command.items.map(this.#word);
        if (paths.includes("")) throw invalid("VOLUME specified can not be an empty string");
        config.Volumes = this.#withEntries(
          config.Volumes,
          paths.map((path) => [path, {}]),
        );
        this.#note(`VOLUME [${paths.join(" ")}]`);
        return undefined;
      }
      case "stopsignal":
        config.StopSignal = this.#word(command.value);
        if (!/^(?:\d{1,2}|(?:SIG)?[A-Z]+\d*(?:[+-]\d+)?)$/i.test(config.StopSignal)) {
          throw invalid(`invalid signal: ${config.StopSignal}`);
        }
        this.#note(`STOPSIGNAL ${config.StopSignal}`);
        return undefined;
      case "shell":
        config.Shell = [...command.args];
        this.#note(`SHELL [${command.args.join(" ")}]`);
        return undefined;
      case "maintainer":
        this.#draft.author = command.value;
        this.#note(`MAINTAINER ${command.value}`);
        return undefined;
      case "onbuild":
        config.OnBuild = [...(config.OnBuild ?? []), command.value];
        return undefined;
      case "run":
        return this.#run(command);
      case "copy":
      case "add":
        return this.#copy(command);
    }
  }

  #arg(args: readonly { name: string; value?: string }[]): void {
    const texts = args.map(({ name, value: fallback }) => {
      this.#ctx.onArgUsed(name);
      const given = this.#ctx.buildArgs.get(name);
      const value = given ?? (fallback === undefined ? this.#ctx.globalArgs.get(name) : this.#word(fallback));
      if (value === undefined) return name;
      this.#ctx.budget.spend(value.length);
      this.#env.set(name, value);
      this.args.set(name, value);
      return `${name}=${value}`;
    });
    this.#note(`ARG ${texts.join(" ")}`);
  }

  #commandLine(shell: boolean, args: readonly string[]): string[] {
    if (!shell) return [...args];
    return [...(this.#draft.config.Shell ?? ["/bin/sh", "-c"]), args.join(" ")];
  }

  #run(run: Run): RunWork {
    const [line = ""] = run.args;
    const [document] = run.documents;
    let script: RunWork["script"];
    let args: string[];
    if (document && run.shell) {
      const content = document.chomp ? chomped(document.content) : document.content;
      if (!hereDocument(line)) {
        // The shell processes the here-documents itself.
        const whole = [line, ...run.documents.map((document) => document.content + document.name)].join("\n");
        args = this.#commandLine(true, [whole]);
      } else if (content.startsWith("#!")) {
        script = { path: `/dev/pipes/${document.name}`, content };
        args = [script.path];
      } else args = this.#commandLine(true, [content]);
    } else args = this.#commandLine(run.shell, run.args);
    if (run.network === "host" && !this.#ctx.allow.includes("network.host"))
      throw invalid("network.host is not allowed");
    if (run.security === "insecure" && !this.#ctx.allow.includes("security.insecure")) {
      throw invalid("security.insecure is not allowed");
    }
    const mounts = run.mounts.map((text) => this.#mount(text));
    for (const [name, value] of this.#env) this.#ctx.budget.spend(name.length + value.length + ITEM_COST);
    const declared = [...this.args].map(([name]) => `${name}=${this.#env.get(name) ?? ""}`);
    const words = [...(declared.length > 0 ? [`|${declared.length}`, ...declared] : []), ...args];
    this.#note(`RUN ${words.join(" ")} # buildkit`, true);
    return {
      kind: "run",
      args,
      env: [...this.#env].map((pair) => pair.join("=")),
      cwd: this.#absolute(""),
      user: this.#user,
      mounts,
      network: run.network,
      insecure: run.security === "insecure",
      ...(script && { script }),
    };
  }

  #mount(text: string): PlannedMount {
    const mount = parseMount(text, this.#word);
    const files = mount.type === "bind" || isSeeded(mount);
    const origin: Origin = files ? this.#ctx.origin(mount.from) : { kind: "nothing" };
    if (files) this.#ctx.uses(origin, literally(mount.source || "/"));
    if (mount.target === "" && (mount.type === "secret" || mount.type === "ssh")) return { ...mount, origin };
    const target = this.#absolute(mount.target);
    if (target === "/") throw invalid(`invalid mount target ${JSON.stringify(mount.target)}`);
    return { ...mount, origin, target };
  }

  #copy(copy: Copy): CopyWork {
    const word = this.#word;
    const sources = copy.sources.map(word);
    const written = word(copy.dest);
    const dest = this.#absolute(written);
    const directory = /(?:^|\/)\.{0,2}$/.test(written);
    const command = copy.kind.toUpperCase();
    const origin = this.#ctx.origin(copy.from);
    // Request the whole directory above a `**`. Older clients send only one directory level for that pattern, and do
    // not report their version.
    const sent = (source: string) => (copy.parents ? source.replace(/(?:^|\/)\*\*\/.*/, "") : source);
    for (const source of sources) if (!isRemote(source)) this.#ctx.uses(origin, sent(source));
    if (copy.kind === "copy" && sources.some(isRemote)) throw invalid("source can't be a URL for COPY");
    for (const source of sources.filter(isRemote)) {
      const { keepGitDir } = gitOf(source) ?? {};
      if (keepGitDir !== undefined && copy.keepGitDir === !keepGitDir)
        throw invalid("inconsistent keep-git-dir configuration");
    }
    const checksum = word(copy.checksum);
    if (checksum !== "" && sources.length !== 1) throw invalid("checksum can't be specified for multiple sources");
    if (checksum !== "" && !sources.every(isRemote)) throw invalid("checksum requires HTTP(S) or Git sources");
    const chown = word(copy.chown);
    const chmod = word(copy.chmod);
    // The escape directive does not apply to here-documents.
    const documents = copy.documents.map(({ name, content, expand }) => ({
      name,
      content: expand
        ? expandWord(content, this.#variables, { token: "\\", plainQuotes: true, budget: this.#ctx.budget })
        : content,
    }));
    const options = [copy.parents && "--parents", chown && `--chown=${chown}`, chmod && `--chmod=${chmod}`];
    const words = [command, ...options, ...sources, ...documents.map(({ name }) => `<<${name}`), written];
    this.#note(`${words.filter(Boolean).join(" ")} # buildkit`, true);
    return {
      kind: "copy",
      add: copy.kind === "add",
      origin,
      sources,
      documents,
      dest: directory && dest !== "/" ? `${dest}/` : dest,
      chown,
      chmod,
      link: copy.link,
      parents: copy.parents,
      exclude: copy.exclude.map(word),
      checksum,
      keepGitDir: copy.keepGitDir ?? false,
      unpack: copy.unpack,
    };
  }
}

/** Whether a source is a URL or the SSH address of a git repository. */
export const isRemote = (source: string): boolean => /^(?:https?:\/\/|git:\/\/|ssh:\/\/|git@)/.test(source);

export const stepId = (stage: number, place: number, text: string): string =>
  `sha256:${createHash("sha256")
    .update(JSON.stringify([stage, place, text]))
    .digest("hex")}`;

function summaryOf(document: string): string {
  const [first = "", ...more] = document.trim().split("\n");
  return first.trimEnd() + (more.length > 0 ? "..." : "");
}
