/** `--log-opt tag`: a Go template over the fields and functions that Docker's log drivers offer. */
import { hostname } from "node:os";
import { invalid, messageOf } from "../../base/errors.ts";
import { shortId } from "../../base/id.ts";
import {
  CallError,
  expand,
  GoMap,
  GoSlice,
  GoStruct,
  ofStrings,
  type TemplateFunction,
  type TemplateFunctions,
  type TemplateValue,
} from "../../base/template.ts";
import type { LogFacts } from "./forward/types.ts";

export interface TagSubject extends Omit<LogFacts, "tag"> {
  readonly path: string;
  readonly args: readonly string[];
  readonly env: readonly string[];
  readonly labels: Readonly<Record<string, string>>;
}

function count(value: TemplateValue | undefined): number {
  if (typeof value !== "bigint" || value < 0n) throw new CallError("expected a number that is not negative");
  return Number(value);
}

/** Defines a template function that takes a string and the given count of numbers. */
const ofText = (numbers: number, call: (text: string, ...numbers: number[]) => string): TemplateFunction => ({
  takes: "any",
  strings: 1,
  least: numbers + 1,
  most: numbers + 1,
  call: ([text, ...rest]) => call(String(text), ...rest.map(count)),
});

function toJson(value: TemplateValue): unknown {
  if (value instanceof GoSlice) return value.items;
  if (value instanceof GoMap) return Object.fromEntries(value.entries);
  if (value instanceof GoStruct) throw new CallError(`cannot encode ${value.type}`);
  return typeof value === "bigint" ? Number(value) : value;
}

const functions: TemplateFunctions = {
  lower: ofStrings(1, (text) => text.toLowerCase()),
  upper: ofStrings(1, (text) => text.toUpperCase()),
  title: ofStrings(1, (text) => text.replace(/(?<![\p{L}\p{N}_])\p{L}/gu, (letter) => letter.toUpperCase())),
  split: ofStrings(2, (text, separator) => new GoSlice(text.split(separator))),
  truncate: ofText(1, (text, length) => text.slice(0, length)),
  pad: ofText(2, (text, before, after) => text && " ".repeat(before) + text + " ".repeat(after)),
  json: { takes: "any", least: 1, most: 1, call: ([value = null]) => JSON.stringify(toJson(value)) },
  join: {
    takes: "any",
    least: 2,
    most: 2,
    call: ([list, separator]) => {
      if (!(list instanceof GoSlice) || typeof separator !== "string")
        throw new CallError("expected a list and a string");
      return list.items.join(separator);
    },
  },
};

function render(template: string, subject: TagSubject): string {
  if (!template.includes("{{")) return template;
  const map = (entries: Readonly<Record<string, string>>) => new GoMap(entries, "<no value>");
  const info = new GoStruct("*logger.Info", {
    ID: shortId(subject.id),
    FullID: subject.id,
    Name: subject.name,
    ImageID: shortId(subject.imageId.replace(/^sha256:/, "")),
    ImageFullID: subject.imageId,
    ImageName: subject.imageName,
    Command: subject.command,
    Hostname: hostname(),
    DaemonName: "docker",
    ExtraAttributes: map(subject.extra),
    ContainerID: subject.id,
    ContainerName: `/${subject.name}`,
    ContainerEntrypoint: subject.path,
    ContainerArgs: new GoSlice(subject.args),
    ContainerImageID: subject.imageId,
    ContainerImageName: subject.imageName,
    ContainerEnv: new GoSlice(subject.env),
    ContainerLabels: map(subject.labels),
  });
  // In Docker, `ExtraAttributes` is a method that is called with nil. Our templates support only fields, so drop the
  // argument.
  return expand(template.replace(/\.ExtraAttributes\s+nil\b/g, ".ExtraAttributes"), info, functions);
}

const sample: TagSubject = {
  id: "0".repeat(64),
  name: "",
  imageId: `sha256:${"0".repeat(64)}`,
  imageName: "",
  created: "",
  command: "",
  path: "",
  args: [],
  env: [],
  labels: {},
  extra: {},
};

/**
 * Rejects a template that no container could expand. An index out of range is allowed, because it depends on the
 * container.
 */
export function verifyTag(template: string): void {
  try {
    render(template, sample);
  } catch (error) {
    if (/index out of range/.test(messageOf(error))) return;
    throw invalid(`invalid log tag template: ${template}: ${messageOf(error)}`);
  }
}

/** Never throws: a template that fails for this container gives the default tag, and the container keeps its log. */
export function expandTag(template: string, subject: TagSubject): string {
  try {
    return render(template, subject);
  } catch {
    return shortId(subject.id);
  }
}
