/**
 * Describes the command tree as data, from which shell completion, the manual page and the command reference are
 * generated.
 */
import type { Command, Option } from "commander";

interface OptionDescription {
  readonly flags: string;
  readonly long: string;
  readonly description: string;
  /** The allowed values, if the option has a fixed set. */
  readonly choices: readonly string[];
}

export interface CommandDescription {
  /** The command's path below `skein`, such as ["lab", "up"]. */
  readonly path: readonly string[];
  readonly summary: string;
  /** Arguments in usage notation, such as "<host>" or "[name]". */
  readonly args: readonly string[];
  /** The allowed values of the first argument, if it has a fixed set. */
  readonly choices: readonly string[];
  readonly options: readonly OptionDescription[];
  readonly children: readonly string[];
  /** True if the command has an action of its own; false if it only groups subcommands. */
  readonly runs: boolean;
}

/** Returns an option's description with its choices and default, like `--help`. */
function described({ description, defaultValue, defaultValueDescription, argChoices }: Option): string {
  const more = [
    argChoices && `choices: ${argChoices.join(", ")}`,
    defaultValue && !Array.isArray(defaultValue) && `default: ${defaultValueDescription ?? defaultValue}`,
  ].filter(Boolean);
  return more.length > 0 ? `${description} (${more.join("; ")})` : description;
}

/** Describes a command, followed by all of its descendants. */
export function describeCommands(command: Command, path: readonly string[] = []): CommandDescription[] {
  const children = command.commands.filter((child) => child.name() !== "help");
  const self: CommandDescription = {
    path,
    summary: command.description(),
    args: command.registeredArguments.map((arg) => {
      const name = arg.variadic ? `${arg.name()}...` : arg.name();
      return arg.required ? `<${name}>` : `[${name}]`;
    }),
    choices: command.registeredArguments[0]?.argChoices ?? [],
    options: command.options
      .filter((option) => !option.hidden)
      .map((option) => ({
        flags: option.flags,
        long: option.long ?? option.flags,
        description: described(option),
        choices: option.argChoices ?? [],
      })),
    children: children.map((child) => child.name()),
    runs: children.length === 0 || command.options.length > 0,
  };
  return [self, ...children.flatMap((child) => describeCommands(child, [...path, child.name()]))];
}
