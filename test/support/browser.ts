/** Debian's Chromium, driven as a person would: what the tests of the console's page and its pictures are made with. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type BrowserContext, chromium, type Locator, type Page } from "playwright-core";
import { startConsole } from "../../src/console/single-user.ts";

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
  /** By which the browser reaches everything, this machine's own addresses too. */
  readonly proxy?: string;
}

export class Browser implements AsyncDisposable {
  readonly context: BrowserContext;
  readonly #profile: string;

  constructor(context: BrowserContext, profile: string) {
    this.context = context;
    this.#profile = profile;
  }

  static async launch({ dark = false, width = 1280, height = 800, proxy }: Look = {}): Promise<Browser> {
    const profile = mkdtempSync(join(tmpdir(), "skein-browser-"));
    const context = await chromium.launchPersistentContext(profile, {
      executablePath: "/usr/bin/chromium",
      args: flags,
      ...(proxy && { proxy: { server: proxy } }),
      colorScheme: dark ? "dark" : "light",
      viewport: { width, height },
      reducedMotion: "reduce",
      // Consoles of tests have certificates of their own.
      ignoreHTTPSErrors: true,
    });
    context.setDefaultTimeout(20_000);
    reloadWhatFailed(context);
    for (const page of context.pages()) goAgain(page);
    context.on("page", goAgain);
    return new Browser(context, profile);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.context.close();
    rmSync(this.#profile, { recursive: true, force: true, maxRetries: 5 });
  }
}

/**
 * When an interface of this machine comes or goes, as those of other labs do all the time, a browser gives up what it is loading,
 * and a page without its script stays empty. People would load it again.
 */
function reloadWhatFailed(context: BrowserContext): void {
  const loading = new Set<Page>();
  context.on("requestfailed", (request) => {
    const isPart = ["script", "stylesheet"].includes(request.resourceType());
    if (!isPart || request.failure()?.errorText !== "net::ERR_NETWORK_CHANGED") return;
    const page = request.frame().page();
    if (loading.has(page)) return;
    loading.add(page);
    const again = async () => {
      await page.waitForLoadState();
      loading.delete(page);
      await page.reload();
    };
    // The test may have closed it, or gone elsewhere.
    again().catch(() => loading.delete(page));
  });
}

/** The same for the page itself. */
function goAgain(page: Page): void {
  const goto = page.goto.bind(page);
  page.goto = async (...given) => {
    for (let tries = 5; ; tries--) {
      try {
        return await goto(...given);
      } catch (error) {
        if (tries === 1 || !String(error).includes("net::ERR_NETWORK_CHANGED")) throw error;
        // The browser's own page about it would interrupt the next try.
        await page.waitForURL(/^chrome-error:/, { timeout: 1_000 }).catch(() => {});
      }
    }
  };
}

/** A console of its own for the engine at this socket. */
export const consoleFor = (socket: string, change: boolean, port = 0) =>
  startConsole({ target: { kind: "unix", path: socket }, files: join(root, "dist/console"), port, change });

/** Presses Tab until that has the focus. Fails where nobody would have the patience. */
export async function tabTo(page: Page, wanted: Locator, most = 40): Promise<void> {
  await wanted.first().waitFor();
  for (let n = 0; n < most; n++) {
    await page.keyboard.press("Tab");
    if ((await wanted.and(page.locator(":focus")).count()) > 0) return;
  }
  throw new Error(`not reached by ${most} times Tab: ${wanted}`);
}

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** What keeps people out who see, hear or move otherwise, in words; nothing is to be found. */
export async function hindrances(page: Page): Promise<string[]> {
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
