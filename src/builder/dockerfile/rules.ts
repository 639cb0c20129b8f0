/** BuildKit's Dockerfile lint rules: names, descriptions and documentation URLs. */
import { invalid } from "../../base/errors.ts";

const ROOT = "https://docs.docker.com/go/dockerfile/rule/";

const checks = {
  StageNameCasing: "Stage names should be lowercase",
  FromAsCasing: "The 'as' keyword should match the case of the 'from' keyword",
  NoEmptyContinuation: "Empty continuation lines will become errors in a future release",
  ConsistentInstructionCasing: "All commands within the Dockerfile should use the same casing (either upper or lower)",
  DuplicateStageName: "Stage names should be unique",
  ReservedStageName: "Reserved words should not be used as stage names",
  JSONArgsRecommended:
    "JSON arguments recommended for ENTRYPOINT/CMD to prevent unintended behavior related to OS signals",
  MaintainerDeprecated: "The MAINTAINER instruction is deprecated, use a label instead to define an image author",
  UndefinedArgInFrom: "FROM command must use declared ARGs",
  WorkdirRelativePath:
    "Relative workdir without an absolute workdir declared within the build can have unexpected results if the base image changes",
  UndefinedVar: "Variables should be defined before their use",
  MultipleInstructionsDisallowed: "Multiple instructions of the same type should not be used in the same stage",
  LegacyKeyValueFormat: "Legacy key/value format with whitespace separator should not be used",
  InvalidBaseImagePlatform: "Base image platform does not match expected target platform",
  RedundantTargetPlatform:
    "Setting platform to predefined $TARGETPLATFORM in FROM is redundant as this is the default behavior",
  SecretsUsedInArgOrEnv: "Sensitive data should not be used in the ARG or ENV commands",
  InvalidDefaultArgInFrom: "Default value for global ARG results in an empty or invalid base image name",
  FromPlatformFlagConstDisallowed: "FROM --platform flag should not use a constant value",
  CopyIgnoredFile: "Attempting to Copy file that is excluded by .dockerignore",
  InvalidDefinitionDescription:
    "Comment for build stage or argument should follow the format: `# <arg/stage name> <description>`. If this is not intended to be a description comment, add an empty line or comment between the instruction and the comment.",
  ExposeProtoCasing: "Protocol in EXPOSE instruction should be lowercase",
  ExposeInvalidFormat:
    "IP address and host-port mapping should not be used in EXPOSE instruction. This will become an error in a future release",
} as const;

export type RuleName = keyof typeof checks;

/** Rules that only run when enabled explicitly. */
const experimental: readonly string[] = ["InvalidDefinitionDescription"] satisfies RuleName[];

export const aboutRule = (name: RuleName): string => checks[name];

/** Returns a rule's documentation URL: "JSONArgsRecommended" is at "json-args-recommended". */
export const ruleUrl = (name: RuleName): string =>
  name === "InvalidBaseImagePlatform"
    ? ""
    : `${ROOT}${name.replace(/([a-z])([A-Z])|([A-Z])([A-Z][a-z])/g, "$1$3-$2$4").toLowerCase()}/`;

export interface CheckOptions {
  /** `own` is the value of a "# check=" comment above the instruction, which adds to these options. */
  readonly isEnabled: (rule: RuleName, own?: string) => boolean;
  /** A finding fails the build. */
  readonly fail: boolean;
}

const known = ["skip", "error", "experimental"];

/**
 * Parses "# check=skip=…;error=true;experimental=…", or the BUILDKIT_DOCKERFILE_CHECK build argument that overrides it.
 */
export function readCheckOptions(text: string): CheckOptions {
  const options = optionsIn(text);
  const unknown = options.keys().find((key) => !known.includes(key));
  if (unknown !== undefined)
    throw invalid(`failed to parse check options: invalid check option ${JSON.stringify(unknown)}`);
  return {
    isEnabled(rule, own = "") {
      const lists = (key: string) =>
        [options, optionsIn(own)].some((all) => all.get(key)?.some((name) => name === "all" || name === rule));
      return experimental.includes(rule) ? lists("experimental") : !lists("skip");
    },
    fail: /^(?:1|t|true)$/i.test(options.get("error")?.join() ?? ""),
  };
}

function optionsIn(text: string): Map<string, string[]> {
  const parts = text.split(";").filter((part) => part.trim() !== "");
  return new Map(
    parts.map((part) => {
      const [, key = "", value = ""] = /^([^=]*)=?(.*)$/s.exec(part) ?? [];
      return [key.trim(), value.split(",").map((name) => name.trim())];
    }),
  );
}
