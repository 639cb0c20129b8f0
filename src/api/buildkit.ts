/** /grpc and /session: upgrades connections to BuildKit's gRPC protocol. */
import type { Buildkit } from "../builder/buildkit/buildkit.ts";
import { sessionOptionsOf } from "../builder/buildkit/sessions.ts";
import { upgrade } from "./http/reply.ts";
import { type ApiRoute, route } from "./http/router.ts";

const text = (value: string | string[] | undefined): string => (Array.isArray(value) ? value.join() : (value ?? ""));

export function buildkitRoutes(buildkit: Buildkit): ApiRoute[] {
  return [
    route("POST", "/grpc", () => upgrade("h2c", (socket) => buildkit.serve(socket))),
    route("POST", "/session", ({ headers }) => {
      const options = sessionOptionsOf((name) => text(headers[name]));
      buildkit.checkSession(options.id);
      return upgrade("h2c", (socket) => buildkit.session(socket, options));
    }),
  ];
}
