/**
 * Generates docs/openapi.json from the source: the routes under /skein/v1 with the comments above them, the query
 * parameters that their handlers read, and the types of the values that they pass to `json` and `jsonStream`.
 */
import { join } from "node:path";
import ts from "@typescript/typescript6";
import { packageRoot } from "../../src/base/installation.ts";
import { VERSION } from "../../src/engine/version.ts";

type Schema = Record<string, unknown>;

const parameterTypes: Record<string, Schema> = {
  string: { type: "string" },
  bool: { type: "boolean" },
  int: { type: "integer" },
  all: { type: "array", items: { type: "string" } },
};

class Schemas {
  readonly named: Record<string, Schema> = {};
  readonly #names = new Map<ts.Type, string>();
  readonly #checker: ts.TypeChecker;

  constructor(checker: ts.TypeChecker) {
    this.#checker = checker;
  }

  of(type: ts.Type): Schema {
    const checker = this.#checker;
    if (type.flags & (ts.TypeFlags.Any | ts.TypeFlags.Unknown)) return {};
    // A `JsonBatch` holds documents of the stream's other types.
    const isSent = ({ flags, symbol }: ts.Type) => !(flags & ts.TypeFlags.Undefined) && symbol?.name !== "JsonBatch";
    if (type.isUnion()) return this.#union(type.types.filter(isSent));
    if (type.isStringLiteral() || type.isNumberLiteral()) return { const: type.value };
    if (type.flags & ts.TypeFlags.BooleanLiteral) return { const: checker.typeToString(type) === "true" };
    if (type.flags & ts.TypeFlags.StringLike) return { type: "string" };
    if (type.flags & (ts.TypeFlags.NumberLike | ts.TypeFlags.BigIntLike)) return { type: "number" };
    if (type.flags & (ts.TypeFlags.Null | ts.TypeFlags.Undefined | ts.TypeFlags.Never)) return { type: "null" };
    if (checker.isArrayLikeType(type)) return { type: "array", items: this.of(type.getNumberIndexType() as ts.Type) };
    const name = type.isClassOrInterface() ? type.symbol.name : undefined;
    if (!name) return this.#object(type);
    if (!this.#names.has(type)) {
      const unique = name in this.named ? `${name}${this.#names.size}` : name;
      this.#names.set(type, unique);
      this.named[unique] = {};
      this.named[unique] = { ...this.#described(type.symbol), ...this.#object(type) };
    }
    return { $ref: `#/components/schemas/${this.#names.get(type)}` };
  }

  #union(types: readonly ts.Type[]): Schema {
    const all = [...new Map(types.map((one) => this.of(one)).map((one) => [JSON.stringify(one), one])).entries()];
    const schemas = all.sort(([a], [b]) => (a < b ? -1 : 1)).map(([, one]) => one);
    if (schemas.length === 1) return schemas[0] as Schema;
    if (!schemas.every((one) => "const" in one)) return { anyOf: schemas };
    return typeof schemas[0]?.const === "boolean" ? { type: "boolean" } : { enum: schemas.map((one) => one.const) };
  }

  #described(symbol: ts.Symbol): Schema {
    const description = ts.displayPartsToString(symbol.getDocumentationComment(this.#checker)).replace(/\s+/g, " ");
    return description ? { description } : {};
  }

  #object(type: ts.Type): Schema {
    const members = type.getProperties().map((symbol) => ({ symbol, type: this.#checker.getTypeOfSymbol(symbol) }));
    const present = members.filter((one) => !(one.type.flags & ts.TypeFlags.Undefined));
    const mayLack = (one: ts.Type) => one.isUnion() && one.types.some(({ flags }) => flags & ts.TypeFlags.Undefined);
    const required = present.filter(({ symbol, type }) => !(symbol.flags & ts.SymbolFlags.Optional) && !mayLack(type));
    const rest = type.getStringIndexType();
    const properties = present.map(({ symbol, type }) => [
      symbol.name,
      { ...this.of(type), ...this.#described(symbol) },
    ]);
    return {
      type: "object",
      ...(present.length > 0 && { properties: Object.fromEntries(properties) }),
      ...(required.length > 0 && { required: required.map(({ symbol }) => symbol.name) }),
      ...(rest && { additionalProperties: this.of(rest) }),
    };
  }
}

/** The calls in a node, and in the functions of src/api that it calls. */
function callsIn(node: ts.Node, checker: ts.TypeChecker, seen = new Set<ts.Node>()): ts.CallExpression[] {
  if (seen.has(node)) return [];
  seen.add(node);
  const calls: ts.CallExpression[] = [];
  ts.forEachChild(node, (child) => void calls.push(...callsIn(child, checker, seen)));
  if (!ts.isCallExpression(node)) return calls;
  const callee = checker.getResolvedSignature(node)?.declaration;
  const isHelper = callee && /src\/api\/(?!http\/|swarm\/convert\/)/.test(callee.getSourceFile().fileName);
  return [...calls, node, ...(isHelper ? callsIn(callee, checker, seen) : [])];
}

/** Reads a `nodeRoute` from the types of its declared call and of its handler. Returns undefined for other nodes. */
function declaredCall(node: ts.Node, checker: ts.TypeChecker) {
  if (!ts.isCallExpression(node) || node.expression.getText() !== "nodeRoute") return undefined;
  const [call, handler] = node.arguments.map((argument) => checker.getTypeAtLocation(argument)) as [ts.Type, ts.Type];
  const member = (type: ts.Type, name: string) => checker.getTypeOfSymbol(type.getProperty(name) as ts.Symbol);
  const literal = (name: string) => (member(call, name) as ts.StringLiteralType).value;
  const fields = member(member(call, "request"), "shape").getProperties();
  return {
    route: [literal("method"), literal("path")],
    hasBody: literal("fieldsIn") === "body",
    query: literal("fieldsIn") === "query" ? fields.map(({ name }) => [name, parameterTypes.string] as const) : [],
    result: checker.getAwaitedType(handler.getCallSignatures()[0]?.getReturnType() as ts.Type),
  };
}

function operationOf(route: ts.CallExpression, pattern: string, checker: ts.TypeChecker, schemas: Schemas): Schema {
  const declared = declaredCall(route, checker);
  const calls = declared ? [] : callsIn(route.arguments[2] as ts.Node, checker);
  const called = (name: RegExp) => calls.filter(({ expression }) => name.test(expression.getText()));
  const inQuery = called(/\bquery\.(string|bool|int|all)$/).flatMap(({ expression, arguments: [name] }) =>
    name && ts.isStringLiteral(name)
      ? [[name.text, parameterTypes[expression.getText().replace(/.*\./, "")]] as const]
      : [],
  );
  const [reply] = called(/^(json|jsonStream|empty|upgrade)$/);
  const kind = reply?.expression.getText();
  const sent = kind?.startsWith("json") ? checker.getTypeAtLocation(reply?.arguments[0] as ts.Node) : undefined;
  const value =
    declared?.result ?? (sent && (kind === "json" ? sent : checker.getTypeArguments(sent as ts.TypeReference)[0]));
  const status = kind === "upgrade" ? "101" : kind === "empty" ? (reply?.arguments[0]?.getText() ?? "204") : "200";
  const statement = ts.findAncestor(
    route,
    (node) => ts.isStatement(node) || ts.isArrayLiteralExpression(node.parent),
  ) as ts.Node;
  const summary = statement
    .getFullText()
    .slice(0, statement.getLeadingTriviaWidth())
    .replace(/\s*\/\/\s*/g, " ")
    .trim();
  const isRemote =
    declared !== undefined ||
    route.expression.getText().startsWith("remote") ||
    /remote: "always"/.test(statement.parent.getText());
  const content = (schema: Schema) => ({ content: { "application/json": { schema } } });
  return {
    summary,
    ...(isRemote && { "x-remote": true }),
    parameters: [
      ...[...pattern.matchAll(/:(\w+)/g)].map(([, name]) => ({
        name,
        in: "path",
        required: true,
        schema: { type: "string" },
      })),
      ...[...new Map(declared?.query ?? inQuery)].map(([name, schema]) => ({ name, in: "query", schema })),
    ],
    ...((declared?.hasBody || called(/^request\.json$/).length > 0) && { requestBody: content({ type: "object" }) }),
    responses: {
      [status]: {
        description: kind === "jsonStream" ? "One such document per line." : "Success.",
        ...(value && content(schemas.of(value))),
      },
      default: { $ref: "#/components/responses/Error" },
    },
  };
}

export function generateOpenApi(): Schema {
  const { config } = ts.readConfigFile(join(packageRoot, "tsconfig.json"), ts.sys.readFile);
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, packageRoot);
  const program = ts.createProgram([join(packageRoot, "src/api/index.ts")], options);
  const checker = program.getTypeChecker();
  const routes: { route: ts.CallExpression; method: string; pattern: string }[] = [];
  const visit = (node: ts.Node): void => {
    const [method, pattern] = ts.isCallExpression(node)
      ? (declaredCall(node, checker)?.route ?? node.arguments.filter(ts.isStringLiteral).map(({ text }) => text))
      : [];
    if (method && pattern?.startsWith("/skein/v1/")) routes.push({ route: node as ts.CallExpression, method, pattern });
    ts.forEachChild(node, visit);
  };
  for (const file of program.getSourceFiles()) if (file.fileName.includes("/src/api/")) visit(file);
  const schemas = new Schemas(checker);
  const paths: Record<string, Schema> = {};
  for (const { route, method, pattern } of routes.sort((a, b) =>
    a.pattern + a.method < b.pattern + b.method ? -1 : 1,
  )) {
    const path = pattern.replace(/:(\w+)\*?/g, "{$1}");
    paths[path] = { ...paths[path], [method.toLowerCase()]: operationOf(route, pattern, checker, schemas) };
  }
  const error = { type: "object", properties: { message: { type: "string" } }, required: ["message"] };
  return {
    openapi: "3.1.0",
    info: {
      title: "Skein's additions to the Docker Engine API",
      version: VERSION,
      description:
        "Served on the daemon's sockets. Later versions may add fields and values, but keep these. Service, node, secret and config specs in request bodies are those of Docker's API.",
    },
    paths,
    components: {
      responses: { Error: { description: "An error.", content: { "application/json": { schema: error } } } },
      schemas: schemas.named,
    },
  };
}
