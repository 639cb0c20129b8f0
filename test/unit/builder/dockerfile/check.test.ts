// biome-ignore-all lint/suspicious/noTemplateCurlyInString: they are what is tested.
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkDockerfile } from "../../../../src/builder/dockerfile/check.ts";
import { parseDockerfile } from "../../../../src/builder/dockerfile/parse.ts";
import { ruleUrl, readCheckOptions } from "../../../../src/builder/dockerfile/rules.ts";
import { globalArgsOf } from "../../../../src/builder/plan/globals.ts";

const platform = { os: "linux", architecture: "amd64", variant: "" };

/** Each finding as "RULE LINE DETAIL". */
function found(text: string, ignored: readonly string[] = []): string[] {
  const parsed = parseDockerfile(text);
  const globals = globalArgsOf(parsed, platform, "", () => undefined);
  const ground = { variables: new Map([["PATH", "/bin"]]), shell: false };
  const grounds = new Map(
    parsed.stages.map(({ base }, index) => {
      const stage = parsed.stages.findIndex(({ name }, at) => at < index && name === base);
      return [index, stage < 0 ? ground : { stage }];
    }),
  );
  const ignores = (path: string) => ignored.includes(path);
  const all = checkDockerfile({
    parsed,
    text,
    globals,
    defaults: globals,
    stageBases: grounds,
    ignores,
    given: () => undefined,
    isEnabled: readCheckOptions(parsed.check ?? "experimental=all").isEnabled,
  });
  return all.map(({ rule, first, detail }) => `${rule} ${first} ${detail}`);
}

// The expected findings are Docker 28.5's.
const cases: readonly (readonly [text: string, ...findings: string[]])[] = [
  ["FROM alpine\nRUN true"],
  ['FROM alpine AS a\nARG X=1\nENV A=$X\nWORKDIR /a\nWORKDIR b\nEXPOSE 80/tcp\nSHELL ["/bin/sh", "-c"]\nCMD x'],
  ["FROM alpine AS Base", "StageNameCasing 1 Stage name 'Base' should be lowercase"],
  ["FROM alpine as base", "FromAsCasing 1 'as' and 'FROM' keywords' casing do not match"],
  [
    "FROM alpine\nrun true\nRUN true",
    "ConsistentInstructionCasing 2 Command 'run' should match the case of the command majority (uppercase)",
  ],
  ["FROM alpine AS a\nFROM alpine AS a", 'DuplicateStageName 2 Duplicate stage name "a", stage names should be unique'],
  ["FROM alpine AS scratch", 'ReservedStageName 1 Stage name should not use the same name as reserved stage "scratch"'],
  [
    'FROM alpine\nCMD a\nCMD ["b"]',
    "MultipleInstructionsDisallowed 2 Multiple CMD instructions should not be used in the same stage because only the last one will be used",
    "JSONArgsRecommended 2 JSON arguments recommended for CMD to prevent unintended behavior related to OS signals",
  ],
  ["FROM alpine\nMAINTAINER me", "MaintainerDeprecated 2 Maintainer instruction is deprecated in favor of using label"],
  [
    "ARG VERSION=3\nFROM alpine:${VERSIO}",
    "UndefinedArgInFrom 2 FROM argument 'VERSIO' is not declared (did you mean VERSION?)",
    "InvalidDefaultArgInFrom 2 Default value for ARG alpine:${VERSIO} results in empty or invalid base image name",
  ],
  ["FROM alpine\nENV HOST=a\nUSER $HOTS", "UndefinedVar 3 Usage of undefined variable '$HOTS' (did you mean $HOST?)"],
  [
    "FROM alpine\nWORKDIR app",
    'WorkdirRelativePath 2 Relative workdir "app" can have unexpected results if the base image changes',
  ],
  [
    "FROM alpine\nENV a b",
    'LegacyKeyValueFormat 2 "ENV key=value" should be used instead of legacy "ENV key value" format',
  ],
  [
    "FROM alpine\nARG DB_PASSWORD\nENV PUBLIC_KEY=x",
    'SecretsUsedInArgOrEnv 2 Do not use ARG or ENV instructions for sensitive data (ARG "DB_PASSWORD")',
  ],
  [
    "FROM --platform=$TARGETPLATFORM alpine",
    "RedundantTargetPlatform 1 Setting platform to predefined $TARGETPLATFORM in FROM is redundant as this is the default behavior",
  ],
  [
    "FROM --platform=linux/arm64 alpine",
    'FromPlatformFlagConstDisallowed 1 FROM --platform flag should not use constant value "linux/arm64"',
  ],
  ["FROM --platform=linux/arm64 alpine AS on-arm64"],
  [
    "FROM alpine\nEXPOSE 80/TCP",
    "ExposeProtoCasing 2 Defined protocol '80/TCP' in EXPOSE instruction should be lowercase",
  ],
  ["FROM alpine\nRUN a \\\n\n  b", "NoEmptyContinuation 4 Empty continuation line"],
  [
    "FROM alpine\n# anything\n\nARG A",
    "InvalidDefinitionDescription 4 Comment for ARG should follow the format: `# A <description>`",
  ],
  ["FROM alpine\n# A is it\nARG A\n# anything\n#\nARG B"],
  [
    "FROM alpine AS a\nARG P=x E\nFROM a\nENV Y=$P\nWORKDIR $Y\nUSER $E$Z",
    'WorkdirRelativePath 5 Relative workdir "x" can have unexpected results if the base image changes',
    "UndefinedVar 6 Usage of undefined variable '$Z' (did you mean $P?)",
  ],
  ["FROM alpine AS a\nWORKDIR /b\nFROM a\nWORKDIR c"],
  ["FROM alpine\nCOPY <<EOF /x\n$Y $PATH\nEOF", "UndefinedVar 2 Usage of undefined variable '$Y'"],
];

test("the checks report the same findings and messages as BuildKit", () => {
  for (const [text, ...findings] of cases) assert.deepEqual(found(text).sort(), findings.toSorted(), text);
  const ignored = found("FROM alpine\nCOPY secret ./secret other /", ["secret"]);
  assert.deepEqual(ignored, ['CopyIgnoredFile 2 Attempting to Copy file "secret" that is excluded by .dockerignore']);
});

test("a comment skips checks for the one instruction below it", () => {
  const lines = (text: string) => found(`# check=error=true\n${text}`).map((finding) => Number(finding.split(" ")[1]));
  const skip = "# check=skip=SecretsUsedInArgOrEnv";
  assert.deepEqual(lines(`FROM alpine\n${skip}\nENV A_KEY=1\nENV B_KEY=1`), [5]);
  assert.deepEqual(lines(`FROM alpine\n${skip} it is a dummy\n# More.\n\nARG A_KEY`), []);
  assert.deepEqual(lines(`FROM alpine\n${skip}\n#\nENV A_KEY=1`), [5]);
  assert.deepEqual(lines(`FROM alpine\n${skip}\nMAINTAINER me`), [4]);
  assert.deepEqual(lines("\n# check=skip=all\nFROM alpine as Base\nMAINTAINER me"), [5]);
  assert.deepEqual(lines('FROM alpine\nCMD ["a"]\n# check=skip=MultipleInstructionsDisallowed\nCMD ["b"]'), []);
  assert.deepEqual(lines("FROM alpine\n# check=nonsense\nMAINTAINER me"), [4]);
  assert.deepEqual(lines("FROM alpine\n# check=experimental=all\n# Other.\nARG A"), [5]);
});

test("the name of a secret's file or version is no secret", () => {
  assert.deepEqual(found("FROM alpine\nENV DB_PASSWORD_FILE=/a AUTH_VERSION=2 PUBLIC_KEY=a"), []);
  assert.equal(found("FROM alpine\nENV PROFILE_PASSWORD=a").length, 1);
});

test("checks are selected by name, and experimental ones only run on request", () => {
  const all = readCheckOptions("");
  assert.equal(all.isEnabled("StageNameCasing"), true);
  assert.equal(all.isEnabled("CopyIgnoredFile"), true);
  assert.equal(all.isEnabled("InvalidDefinitionDescription"), false);
  const some = readCheckOptions("skip=StageNameCasing, Foo;experimental=InvalidDefinitionDescription;error=true");
  assert.equal(some.isEnabled("StageNameCasing"), false);
  assert.equal(some.isEnabled("InvalidDefinitionDescription"), true);
  assert.equal(some.fail, true);
  assert.equal(readCheckOptions("skip=all").isEnabled("UndefinedVar"), false);
  assert.throws(() => readCheckOptions("foo=Foo"), /failed to parse check options: invalid check option "foo"/);
  assert.match(ruleUrl("JSONArgsRecommended"), /\/json-args-recommended\/$/);
});
