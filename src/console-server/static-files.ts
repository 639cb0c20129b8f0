/** Serves the page's static files, built by bin/bundle.ts. They contain no engine data and need no session. */
import { existsSync, readFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { SkeinError } from "../base/errors.ts";
import { terminalHeaders } from "./origin-check.ts";
import { type ConsoleRoute, openRoute, type PageResponse } from "./routes.ts";

/** The client-side routes. All of them serve index.html. */
const pages = [
  "/",
  "/services",
  "/services/:name",
  "/networks",
  "/networks/:name",
  "/flows",
  "/nodes",
  "/nodes/:name",
  "/logs",
  "/events",
  "/stacks",
  "/stacks/:name",
  "/secrets",
  "/configs",
  "/volumes",
  "/images",
];

const types: Readonly<Record<string, string>> = {
  "page.js": "text/javascript; charset=utf-8",
  "page.css": "text/css; charset=utf-8",
  "icon.svg": "image/svg+xml",
  "terminal.js": "text/javascript; charset=utf-8",
  "terminal.css": "text/css; charset=utf-8",
};

/** Returns index.html. */
export const indexOf = (dir: string): PageResponse => ({
  kind: "file",
  type: "text/html; charset=utf-8",
  data: readFileSync(join(dir, "index.html")),
});

export function fileRoutes(dir: string): ConsoleRoute[] {
  if (!existsSync(join(dir, "index.html"))) {
    throw new SkeinError("unavailable", `the console's page is not built: there is no ${join(dir, "index.html")}`, {
      hint: "run bin/setup, or bin/build",
    });
  }
  const file = (name: string) => readFileSync(join(dir, name));
  /** Serves the Brotli version, about a third of the size, if the browser accepts it. */
  const encoded = (name: string, { headers }: IncomingMessage) => {
    const isCompressed = /\bbr\b/.test(String(headers["accept-encoding"])) && existsSync(join(dir, `${name}.br`));
    return isCompressed ? { data: file(`${name}.br`), headers: { "Content-Encoding": "br" } } : { data: file(name) };
  };
  return [
    openRoute("GET", "/terminal", () => ({
      kind: "file",
      type: "text/html; charset=utf-8",
      data: file("terminal.html"),
      headers: terminalHeaders,
    })),
    ...pages.map((pattern) => openRoute("GET", pattern, () => indexOf(dir))),
    ...Object.entries(types).map(([name, type]) =>
      openRoute("GET", `/${name}`, ({ request }) => ({ kind: "file", type, ...encoded(name, request) })),
    ),
  ];
}
