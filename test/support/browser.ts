/** Drives Debian's Chromium for the console's browser tests and screenshots. */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type BrowserContext, chromium, type Locator, type Page, type Request } from "playwright-core";
import { startConsole } from "../../src/console-server/single-user.ts";
import { HANG_TIMEOUT_MS } from "./wait.ts";

const root = join(import.meta.dirname, "../..");
const flags = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-sandbox",
];

export interface Look {
  readonly dark?: boolean;
  readonly width?: number;
  readonly height?: number;
  /** The proxy for all of the browser's requests, including those to local addresses. */
  readonly proxy?: string;
  /** The address to which every host name resolves. */
  readonly resolvesTo?: string;
}

/** A page cancels its requests when it navigates. */
const harmless = ["net::ERR_ABORTED"];

/** Fails its test if a request fails unexpectedly. A file whose tests share one calls `checkRequests` after each. */
export class Browser implements AsyncDisposable {
  readonly context: BrowserContext;
  readonly #profile: string;
  readonly #failures: string[] = [];
  #expected: RegExp[] = [];

  constructor(context: BrowserContext, profile: string) {
    this.context = context;
    this.#profile = profile;
    context.on("response", (response) => {
      if (response.status() >= 400) this.#record(response.request(), String(response.status()));
    });
    context.on("requestfailed", (request) => this.#record(request, request.failure()?.errorText ?? ""));
  }

  #record(request: Request, result: string): void {
    const line = `${request.method()} ${new URL(request.url()).pathname} ${result}`;
    if (!harmless.includes(result) && !this.#expected.some((pattern) => pattern.test(line))) this.#failures.push(line);
  }

  /** Allows failures such as "POST /session 403" or "GET / net::ERR_FAILED", from now until the next check. */
  expectFailures(...patterns: RegExp[]): void {
    this.#expected.push(...patterns);
  }

  checkRequests(): void {
    this.#expected = [];
    const failures = this.#failures.splice(0);
    assert.ok(failures.length === 0, `requests failed unexpectedly:\n${failures.join("\n")}`);
  }

  static async launch({ dark = false, width = 1280, height = 800, proxy, resolvesTo }: Look = {}): Promise<Browser> {
    const profile = mkdtempSync(join(tmpdir(), "skein-browser-"));
    const context = await chromium.launchPersistentContext(profile, {
      executablePath: join(import.meta.dirname, "chromium"),
      args: [...flags, ...(resolvesTo ? [`--host-resolver-rules=MAP * ${resolvesTo}`] : [])],
      ...(proxy && { proxy: { server: proxy } }),
      colorScheme: dark ? "dark" : "light",
      viewport: { width, height },
      reducedMotion: "reduce",
      // Test consoles use their own certificates.
      ignoreHTTPSErrors: true,
    });
    context.setDefaultTimeout(HANG_TIMEOUT_MS);
    return new Browser(context, profile);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.context.close();
    rmSync(this.#profile, { recursive: true, force: true, maxRetries: 5 });
    this.checkRequests();
  }
}

/** Starts a dedicated console for the engine at this socket. */
export const consoleFor = (socket: string, change: boolean, port = 0) =>
  startConsole({ target: { kind: "unix", path: socket }, files: join(root, "dist/console"), port, change });

/** Presses Tab until the element has the focus. Fails if that takes too many presses. */
export async function tabTo(page: Page, wanted: Locator, most = 40): Promise<void> {
  await wanted.first().waitFor();
  for (let n = 0; n < most; n++) {
    await page.keyboard.press("Tab");
    if ((await wanted.and(page.locator(":focus")).count()) > 0) return;
  }
  throw new Error(`not reached by ${most} times Tab: ${wanted}`);
}

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** Returns the page's accessibility violations: axe-core's findings and horizontal overflow. */
export async function accessibilityViolations(page: Page): Promise<string[]> {
  await page.evaluate(axe);
  const found = await page.evaluate<string[]>(
    `axe.run(document, { iframes: false }).then(({ violations }) =>
      violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map(({ failureSummary, html }) =>
        id + ": " + html.slice(0, 160) + " " + failureSummary)))`,
  );
  const over = await page.evaluate<number>(
    "document.documentElement.scrollWidth - document.documentElement.clientWidth",
  );
  return over > 0 ? [...found, `it is ${over} px wider than the window`] : found;
}
