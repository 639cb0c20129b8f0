/**
 * Go's text/template, as far as service specs, configs and secrets can use it: actions, pipelines, variables, `if`,
 * `with`, `range`, `define` and all functions. Complex numbers, channels and methods are not supported, because the
 * data has none.
 */
export { CallError, ofStrings, type TemplateFunction } from "./template/builtins.ts";
export { expand, type TemplateFunctions } from "./template/evaluate.ts";
export { GoMap, GoSlice, GoStruct, type TemplateValue } from "./template/values.ts";
