/** The request that route handlers receive. Its query, filters and JSON body are parsed by Docker's rules. */
import type { IncomingHttpHeaders } from "node:http";
import { Readable } from "node:stream";
import { checkJsonValues } from "../../base/budget.ts";
import { invalid, SkeinError } from "../../base/errors.ts";
import type { Decoder } from "../../base/go-json.ts";
import { compareVersions } from "../../base/process/programs.ts";
import type { Filters } from "../../engine/types.ts";

/** Limit for bodies that are parsed in memory, well above any env file. Archives are streamed and not limited. */
export const MAX_JSON_BODY = 16 * 1024 * 1024;

/** A container that publishes every TCP and UDP port has about 650,000. */
const MAX_BODY_VALUES = 1_000_000;
const MAX_JSON_DEPTH = 100;

/** A client request with its route parameters. */
export class ApiRequest<P extends string = string> {
  readonly method: string;
  readonly path: string;
  /** Negotiated API version, "1.47". */
  readonly version: string;
  /** Whether the path named the version. */
  readonly versioned: boolean;
  readonly params: Readonly<Record<P, string>>;
  readonly query: Query;
  readonly headers: IncomingHttpHeaders;
  /** The request body as a stream, for archives. `json()` reads all of it. */
  readonly body: Readable;
  /** Aborted when the client disconnects before the response is complete. */
  readonly signal: AbortSignal;

  constructor(init: {
    method: string;
    path: string;
    version: string;
    versioned: boolean;
    params: Record<P, string>;
    query: URLSearchParams;
    headers: IncomingHttpHeaders;
    body: Readable;
    signal: AbortSignal;
  }) {
    this.method = init.method;
    this.path = init.path;
    this.version = init.version;
    this.versioned = init.versioned;
    this.params = init.params;
    this.query = new Query(init.query);
    this.headers = init.headers;
    this.body = init.body;
    this.signal = init.signal;
  }

  /** The same request with other parameters. `document` is its JSON body, if that has been read. */
  with(params: Record<P, string>, document?: unknown): ApiRequest<P> {
    const body = document === undefined ? this.body : Readable.from([Buffer.from(JSON.stringify(document))]);
    return new ApiRequest({ ...this, params, query: this.query.raw, body });
  }

  atLeast(version: string): boolean {
    return compareVersions(this.version, version) >= 0;
  }

  /**
   * Whether the URL names API `version` or later, so that the fields removed in `version` can be omitted. Clients with
   * unversioned URLs (dockerode by default, Portainer's agent, scripts) get both the new and the removed fields.
   */
  optsInto(version: string): boolean {
    return this.versioned && this.atLeast(version);
  }

  /** Decodes the body as one JSON document. An empty body yields the zero value, unless a body is `required`. */
  async json<T>(shape: Decoder<T>, { required = false, maxBytes = MAX_JSON_BODY } = {}): Promise<T> {
    const raw = await readAll(this.body, maxBytes);
    if (raw.length === 0 && required) throw invalid("got EOF while reading request body");
    if (raw.length === 0) return shape(undefined, "");
    const type = this.headers["content-type"];
    if (type !== undefined && !/^application\/json\b/i.test(type) && !/^text\/plain\b/i.test(type)) {
      throw invalid(`unsupported Content-Type header (${type}): must be 'application/json'`);
    }
    checkJsonValues(raw, MAX_BODY_VALUES, MAX_JSON_DEPTH);
    return shape(parseJson(raw.toString("utf8")), "");
  }
}

export function parseJson(source: string): unknown {
  try {
    return JSON.parse(source);
  } catch (error) {
    throw new SkeinError("invalid", `invalid JSON: ${error instanceof Error ? error.message : "syntax error"}`, {
      cause: error,
    });
  }
}

async function readAll(stream: Readable, limit: number): Promise<Buffer> {
  const parts: Buffer[] = [];
  let size = 0;
  for await (const chunk of stream) {
    const part = Buffer.from(chunk);
    size += part.length;
    if (size > limit) throw invalid(`request body too large: more than ${limit} bytes`);
    parts.push(part);
  }
  return Buffer.concat(parts);
}

/** Query parameters, parsed by Docker's rules. */
export class Query {
  readonly raw: URLSearchParams;

  constructor(raw: URLSearchParams) {
    this.raw = raw;
  }

  has(name: string): boolean {
    return this.raw.has(name);
  }

  string(name: string): string {
    return this.raw.get(name) ?? "";
  }

  all(name: string): string[] {
    return this.raw.getAll(name);
  }

  /** As in Docker, absent, "", "0", "no", "false" and "none" are false, and anything else is true. */
  bool(name: string): boolean {
    const value = this.string(name).trim().toLowerCase();
    return !["", "0", "no", "false", "none"].includes(value);
  }

  /** As `bool`, with a default for an absent parameter. */
  boolOr(name: string, fallback: boolean): boolean {
    return this.raw.has(name) ? this.bool(name) : fallback;
  }

  /** An integer, or undefined where the parameter is absent or empty. */
  int(name: string): number | undefined {
    const value = this.string(name);
    if (value === "") return undefined;
    if (!/^-?\d{1,15}$/.test(value)) throw invalid(`strconv.Atoi: parsing ${JSON.stringify(value)}: invalid syntax`);
    return Number(value);
  }

  /** The width and height of a resize, which are both required. */
  terminalSize(): [number, number] {
    const height = this.int("h");
    const width = this.int("w");
    if (height === undefined) throw invalid('invalid resize height "": invalid syntax');
    if (width === undefined) throw invalid('invalid resize width "": invalid syntax');
    return [width, height];
  }

  /** The `filters` parameter: {"label":["a"]} or the old form {"label":{"a":true}}. */
  filters(): Filters {
    return parseFilters(this.string("filters"));
  }
}

/** Decodes a JSON parameter. An absent parameter and "null" yield the zero value. */
export function asJson<T>(query: Query, name: string, shape: (value: unknown, path: string) => T): T {
  const text = query.string(name);
  return shape(text === "" ? undefined : parseJson(text), name);
}

export function parseFilters(source: string): Filters {
  const out = new Map<string, string[]>();
  if (source === "") return out;
  const value = parseJson(source);
  if (value === null) return out;
  if (typeof value !== "object" || Array.isArray(value)) throw invalid("invalid filter");
  for (const [key, entry] of Object.entries(value)) {
    if (entry === null) continue;
    if (Array.isArray(entry)) {
      out.set(
        key,
        entry.map((item) => {
          if (typeof item !== "string") throw invalid("invalid filter");
          return item;
        }),
      );
    } else if (typeof entry === "object" && entry !== null) {
      out.set(
        key,
        Object.entries(entry)
          .filter(([, on]) => on === true)
          .map(([name]) => name),
      );
    } else {
      throw invalid("invalid filter");
    }
  }
  return out;
}
