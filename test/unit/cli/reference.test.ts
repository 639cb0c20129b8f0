/** Every `--help` page has valid examples, and docs/reference/commands.md matches the program. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import type { Command } from "commander";
import { type CommandDescription, describeCommands } from "../../../src/cli/describe.ts";
import { examples } from "../../../src/cli/examples.ts";
import { createProgram } from "../../../src/cli/program.ts";
import { helpText, readSettings } from "../../../src/daemon/settings.ts";
import { flags } from "../../support/flags.ts";

function commandsOf(command: Command, path = "skein"): (readonly [string, Command])[] {
  return [[path, command], ...command.commands.flatMap((child) => commandsOf(child, `${path} ${child.name()}`))];
}

test("every --help page ends with its examples", async () => {
  const commands = commandsOf(await createProgram());
  assert.deepEqual(Object.keys(examples).sort(), commands.map(([path]) => path).sort());
  for (const [path, command] of commands) {
    let help = "";
    command
      .configureOutput({
        writeOut: (text) => {
          help += text;
        },
      })
      .outputHelp();
    assert.match(help, new RegExp(`\\nExamples:\\n(?:  \\$ .*${path}.*\\n)+$`), path);
  }
});

test("the reference, the manual page and completion offer the options of --help, with the same defaults", async () => {
  const program = await createProgram();
  const byPath = new Map(commandsOf(program));
  for (const { path, options } of describeCommands(program)) {
    const command = byPath.get(nameOf(path)) as Command;
    const help = command.createHelp();
    const visible = help.visibleOptions(command).filter(({ long }) => long !== "--help");
    const defaultIn = (text = "") => /default: "?([^")[]+)/.exec(text)?.[1];
    assert.deepEqual(
      options.map(({ flags, description }) => [flags, defaultIn(description)]),
      visible.map((option) => [option.flags, defaultIn(help.optionDescription(option))]),
      nameOf(path),
    );
  }
});

test("the parser accepts every example", async () => {
  for (const example of Object.values(examples).flat()) {
    const program = await createProgram();
    let ran = "";
    for (const [path, command] of commandsOf(program)) {
      command.exitOverride().action(() => {
        ran = path;
      });
    }
    const [, args = ""] = /\bskein ([^|)]*)/.exec(example) ?? [];
    program.parse(args.trim().split(" "), { from: "user" });
    assert.ok(ran !== "" && example.includes(ran), example);
  }
});

test("skeind --help has examples, with flags that exist", () => {
  const lines = [...helpText().matchAll(/^ {2}\$ (?:sudo )?skeind(.*)$/gm)];
  assert.ok(lines.length > 0);
  for (const [, args = ""] of lines) {
    assert.deepEqual(readSettings([...args.split(" ").filter(Boolean), "--help"]), { print: "help" });
  }
});

const row = (term = "", description = "") => `| \`${term}\` | ${description} |\n`;
const jsonRows = [row("--json", "print JSON"), row("--json", "print the result as JSON")];
const nameOf = (path: readonly string[]) => ["skein", ...path].join(" ");

async function reference(introduction: string): Promise<string> {
  const program = await createProgram();
  const byPath = new Map(commandsOf(program));
  const commands = describeCommands(program).slice(1);
  const optionRows = ({ options }: CommandDescription) =>
    options.map(({ flags, description }) => row(flags, description));
  /** The page's introduction describes the connection options, the plain `--json` and other common options once. */
  const isGeneral = (line: string) => jsonRows.includes(line) || introduction.includes(line);
  const isConnection = ({ flags }: { flags: string }) => /--(?:host|context) /.test(flags);
  const rowsOf = (command: CommandDescription) => [
    ...(byPath.get(nameOf(command.path))?.registeredArguments ?? []).flatMap(({ description }, at) =>
      description ? [row(command.args[at], description)] : [],
    ),
    ...optionRows(command).filter((line) => !isGeneral(line)),
  ];
  /** The rows that all subcommands of a group have. They are listed once, under the group. */
  const sharedRows = (group: string) => {
    const [first = [], ...others] = commands.filter(({ path }) => nameOf(path.slice(0, -1)) === group).map(rowsOf);
    return others.length > 0 ? first.filter((line) => others.every((rows) => rows.includes(line))) : [];
  };
  const table = (title: string, rows: readonly string[]) =>
    rows.length > 0 ? [`| ${title} | Description |\n|---|---|\n${rows.join("")}`] : [];
  const sections = commands.flatMap((command) => {
    const { args, path, runs, summary } = command;
    const name = nameOf(path);
    const head = `${"#".repeat(path.length + 1)} ${name}\n\n${summary[0]?.toUpperCase()}${summary.slice(1)}.\n`;
    const shared = table("For every subcommand", sharedRows(name));
    if (!runs) return [head, ...shared];
    const options = optionRows(command);
    const common = command.options.filter(({ flags, description }) => introduction.includes(row(flags, description)));
    const synopsis = [
      name,
      common.some(isConnection) && "[connection]",
      ...common.filter((option) => !isConnection(option)).map(({ flags }) => `[${/--[\w-]+/.exec(flags)}]`),
      options.some((line) => jsonRows.includes(line)) && "[--json]",
      !options.every(isGeneral) && "[options]",
      ...args,
    ];
    const inherited = sharedRows(nameOf(path.slice(0, -1)));
    const own = rowsOf(command).filter((line) => !inherited.includes(line));
    return [head, `\`${synopsis.filter(Boolean).join(" ")}\`\n`, ...table("Argument or option", own), ...shared];
  });
  return sections.join("\n");
}

test("docs/reference/commands.md describes every command; --update regenerates it", async () => {
  const path = new URL("../../../docs/reference/commands.md", import.meta.url);
  const page = readFileSync(path, "utf8");
  const [introduction = ""] = page.split("\n## ");
  const expected = `${introduction}\n${await reference(introduction)}`;
  if (flags.update) writeFileSync(path, expected);
  else assert.equal(page, expected);
});

test("a command that is loaded alone has the help that it has among the others", async () => {
  for (const command of (await createProgram()).commands) {
    const { commands } = await createProgram(command.name());
    assert.equal(commands.length > 1, ["completion", "man"].includes(command.name()), command.name());
    assert.equal(commands.find((it) => it.name() === command.name())?.helpInformation(), command.helpInformation());
  }
});
