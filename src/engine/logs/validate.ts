/** Validates log drivers and their options, with Docker's error messages. */
import { invalid } from "../../base/errors.ts";
import type { HostConfig } from "../request-schemas.ts";
import { parseBool, parseSize } from "../values.ts";
import { verifyLogAttributes } from "./attributes.ts";
import { forwardingDriver } from "./drivers.ts";
import { fileOptions } from "./rotation.ts";

const deliveryModes = ["mode", "max-buffer-size"];
const rotationOptions = ["max-size", "max-file", "compress"];
const attributes = ["labels", "labels-regex", "env", "env-regex", "tag"];
/** Options for the local cache that `docker logs` reads when logs are forwarded. Every driver accepts them. */
const cacheOptions = ["disabled", ...rotationOptions, ...attributes].map((name) => `cache-${name}`);

function optionsOf(type: string): readonly string[] {
  const own = type === "local" || type === "json-file" ? rotationOptions : forwardingDriver(type)?.options;
  if (!own) throw invalid(`logger: no log driver named '${type}' is registered`);
  return [...own, ...attributes, ...deliveryModes, ...cacheOptions];
}

export function verifyLog({ Type, Config }: HostConfig["LogConfig"]): void {
  const type = Type || "json-file";
  // The options of `none` are ignored, because Compose files often switch to it and keep the old driver's options.
  if (type === "none") return;
  const options = optionsOf(type);
  for (const [name, value] of Object.entries(Config)) {
    if (!options.includes(name)) throw invalid(`unknown log opt '${name}' for ${type} log driver`);
    if (name === "mode" && !["", "blocking", "non-blocking"].includes(value)) {
      throw invalid(`logger: logging mode not supported: ${value}`);
    }
  }
  verifyLogAttributes(Config);
  const buffer = Config["max-buffer-size"];
  if (buffer !== undefined) {
    if (Config.mode !== "non-blocking") {
      throw invalid("logger: 'max-buffer-size' log option is only supported with 'mode=non-blocking'");
    }
    parseSize(buffer);
  }
  const disabled = Config["cache-disabled"];
  if (disabled && parseBool(disabled) === undefined) {
    throw invalid(`invalid value for option cache-disabled: ${disabled}`);
  }
  const driver = forwardingDriver(type);
  verifyFiles(driver ? "local" : type, fileOptions({ Type: type, Config }));
  driver?.open(Config).target();
}

function verifyFiles(type: string, config: Readonly<Record<string, string>>): void {
  if (config["max-size"]) parseSize(config["max-size"]);
  const files = config["max-file"];
  if (files !== undefined && !(Number(files) >= 1 && Number.isInteger(Number(files)))) {
    throw invalid("max-file cannot be less than 1");
  }
  verifyCompression(type, config);
}

/** Compression requires rotation, because only rotated files are compressed. */
function verifyCompression(type: string, config: Readonly<Record<string, string>>): void {
  const { compress = "" } = config;
  const on = compress === "" ? type === "local" : parseBool(compress);
  if (on === undefined) throw invalid(`strconv.ParseBool: parsing ${JSON.stringify(compress)}: invalid syntax`);
  if (!on) return;
  if (type === "local" && Number(config["max-file"] ?? 5) <= 1) {
    throw invalid("compression cannot be enabled when max file count is 1");
  }
  if (
    type === "json-file" &&
    (!config["max-size"] || config["max-size"] === "-1" || !(Number(config["max-file"]) > 1))
  ) {
    throw invalid("compress cannot be true when max-file is less than 2 or max-size is not set");
  }
}
