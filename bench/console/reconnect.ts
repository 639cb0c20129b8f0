/** What becomes of an open page when its connection is cut for ten seconds, and when the swarm's leader is killed. */
import { call } from "../../src/console/client.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { Browser, consoleFor } from "../../test/support/browser.ts";
import type { TestLab } from "../../test/support/lab.ts";
import { ms, pause, say, whenDrawn } from "./measure.ts";
import { Tunnel } from "../../test/support/tunnel.ts";

const CUT_MS = 10_000;
const CUTS = 4;

interface Service {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: { readonly Mode: { readonly Replicated: { Replicas: number } } };
}

/** A page with something typed and a shell that writes; meanwhile the service gets one task more. */
export async function cut(socket: string, service: string): Promise<void> {
  const target = { kind: "unix", path: socket } as const;
  await using tunnel = await Tunnel.open();
  await using browser = await Browser.launch({ proxy: tunnel.address });
  await using server = await consoleFor(socket, true);
  const page = await browser.context.newPage();
  await page.goto(server.link());
  await page.getByRole("heading", { level: 1 }).waitFor();
  await page.goto(`http://127.0.0.1:${server.port}/services/${service}`);
  await page
    .getByRole("button", { name: /Terminal/ })
    .first()
    .click();
  const shell = page.frameLocator("iframe").locator(".xterm-rows");
  await shell.getByText(/[#$]/).first().waitFor();
  await page.frameLocator("iframe").locator("textarea").focus();
  await page.keyboard.type("n=0; while :; do n=$((n+1)); echo line-$n; sleep 0.5; done\n");
  await shell.getByText("line-2").first().waitFor();
  await page.getByRole("button", { name: "Edit …" }).click();
  await page.getByLabel("Environment").fill("TYPED=before");
  const before = await lineIn(shell);

  const cutting = async (what: string, cut: () => void | Promise<void>, mend: () => void | Promise<void>) => {
    const took: number[] = [];
    for (let n = 0; n < CUTS; n++) {
      await cut();
      await page
        .getByText(/^No connection/)
        .waitFor()
        .catch(async (error: unknown) => {
          const seen = await page.evaluate<string>("document.hidden + ' ' + document.body.innerText");
          throw new Error(`${what}, ${n + 1}: the page does not say so, but: ${seen}`, { cause: error });
        });
      const { Spec, Version, ID } = (await call(target, { path: `/services/${service}` })) as Service;
      const wanted = ++Spec.Mode.Replicated.Replicas;
      await call(target, { method: "POST", path: `/services/${ID}/update?version=${Version.Index}`, body: Spec });
      await pause(CUT_MS);
      const right = whenDrawn(page, `document.body.innerText.includes("${wanted} of ${wanted}")`);
      const mended = Date.now();
      await mend();
      took.push((await right) - mended);
    }
    say(`${what}: until the page is right again`, ms(took));
  };
  await cutting(
    "connection cut for 10 s",
    () => tunnel.cut(),
    () => tunnel.mend(),
  );
  await cutting(
    "nothing passes for 10 s, and nobody is told",
    () => tunnel.hold(),
    () => tunnel.letGo(),
  );
  say("the same: what was typed", await page.getByLabel("Environment").inputValue());
  await pause(1_000);
  say("the same: the terminal went on", `from line ${before} to ${await lineIn(shell)}`);
}

async function lineIn(shell: { innerText: () => Promise<string> }): Promise<number> {
  return Math.max(...[...(await shell.innerText()).matchAll(/line-(\d+)/g)].map(([, n]) => Number(n)));
}

interface Node {
  readonly Description: { readonly Hostname: string };
  readonly ManagerStatus?: { readonly Leader?: boolean };
}

/** Three managers, the page asks one that only follows, and the leader's daemon is killed. */
export async function leader(lab: TestLab): Promise<void> {
  const { socket } = lab.host("worker-1");
  await lab.ok("manager", "node", "promote", "worker-1", "worker-2");
  await using browser = await Browser.launch();
  await using server = await consoleFor(socket, true);
  const page = await browser.context.newPage();
  await page.goto(server.link());
  await page.getByRole("heading", { level: 1 }).waitFor();
  await page.goto(`http://127.0.0.1:${server.port}/nodes`);
  await page.getByRole("row", { name: /^manager.*leader/ }).waitFor();
  const leads = async () => {
    const nodes = (await call({ kind: "unix", path: socket }, { path: "/nodes" }).catch(() => [])) as Node[];
    return nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader)?.Description.Hostname;
  };
  const daemon = hostOf(lab.lab, "manager").state.daemon;
  if (!daemon) throw new Error("the leader has no daemon");
  const killed = performance.now();
  process.kill(daemon.pid, "SIGKILL");
  let next: string | undefined;
  while (next === undefined || next === "manager") {
    await pause(20);
    next = await leads();
  }
  const elected = performance.now();
  await page.getByRole("row", { name: new RegExp(`^${next}.*leader`) }).waitFor();
  say("leader killed: until there is another", `${Math.round(elected - killed)} ms`);
  say("the same: until the page shows it, after that", `${Math.round(performance.now() - elected)} ms`);
}
