/**
 * Docker routes that Skein does not implement. They return a 501 that names the feature instead of "page not found".
 */
import { notImplemented } from "../base/errors.ts";
import { type ApiRoute, type Method, route } from "./http/router.ts";

const refuse = (method: Method, pattern: string, what: string): ApiRoute =>
  route(method, pattern, () => {
    throw notImplemented(what);
  });

export const unsupportedRoutes: ApiRoute[] = [
  refuse("PUT", "/volumes/:name", "cluster volumes"),
  refuse("GET", "/containers/:name*/checkpoints", "checkpoints"),
  refuse("POST", "/containers/:name*/checkpoints", "checkpoints"),
  refuse("DELETE", "/containers/:name*/checkpoints/:checkpoint", "checkpoints"),
];
