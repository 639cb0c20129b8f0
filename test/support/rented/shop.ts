/** The site of docs/install.md: its project on the laptop, its operator's commands, and its visitors. */
import assert from "node:assert/strict";
import { singleQuoted } from "../../../src/base/quoting.ts";
import { readPage } from "../guide.ts";
import { Visitor } from "../https/client.ts";
import type { Machine } from "../machine.ts";
import { despiteErrors, eventually, hold } from "../wait.ts";
import { openWorld } from "./world.ts";

export const DOMAIN = "shop.example.com";
/** An alert needs two minutes, and may wait another for related problems. */
const ALERT_TIMEOUT_MS = 6 * 60_000;

export const until = (what: string, check: () => Promise<unknown>) =>
  eventually(what, despiteErrors(check), ALERT_TIMEOUT_MS);

export function blocksUnder(heading: string, language: string, page = readPage("install.md")): string[] {
  const section = page.split(/^## /m).find((text) => text.startsWith(heading)) ?? "";
  const blocks = [...section.matchAll(/^```(\w+)\n(.*?)^```/gms)].filter((match) => match[1] === language);
  assert.ok(blocks.length > 0, `no ${language} block under "${heading}"`);
  return blocks.map(([, , block = ""]) => block);
}

export const blockUnder = (heading: string, language: string, page?: string): string =>
  blocksUnder(heading, language, page).join("");

export const commandsIn = (block: string) =>
  block
    .trim()
    .split("\n")
    .map((line) => line.replace(/ +#.*/, ""));

export const cgi = (script: string) => `#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n'\n${script}\n`;

/** The user's own application. A request to /cgi-bin/note?N stores the upload N and its row, and /cgi-bin/notes needs both. */
const application = {
  Dockerfile: `FROM scratch
COPY --from=postgres:17 / /
COPY --from=busybox /bin/busybox /bin/
RUN ln -s busybox /bin/httpd && ln -s busybox /bin/wget
RUN ln -s /usr/lib/postgresql/*/bin/psql /usr/bin/psql
RUN mkdir -p /app/uploads && chown 1000 /app/uploads
USER 1000
WORKDIR /app
COPY --chmod=755 migrate schema.sql ./
COPY --chmod=755 www /www
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-p", "3000", "-h", "/www"]\n`,
  migrate: "#!/bin/sh\nexec psql $DATABASE_URL -v ON_ERROR_STOP=1 -f schema.sql\n",
  "schema.sql": "create table if not exists notes (n int);\n",
  "www/health": "ok",
  "www/index.html": "first",
  "www/cgi-bin/note": cgi(
    'echo $QUERY_STRING >/app/uploads/$QUERY_STRING && psql $DATABASE_URL -c "insert into notes values ($QUERY_STRING)"',
  ),
  "www/cgi-bin/notes": cgi('cd /app/uploads && cat /dev/null $(psql $DATABASE_URL -Atc "select n from notes")'),
};

/** The files of the project, by their paths. `read` returns a page of the manual. */
export const shopProject = (read = readPage) => ({
  ...application,
  // A backup on the hour would collide with the tests' own.
  "pg-dump.yml": read("examples/pg-dump.yml").replace('"0 * * * *"', '"@yearly"'),
  "compose.yaml": blockUnder("3.", "yaml", read("install.md")),
  ".env": blockUnder("3.", "ini", read("install.md")),
});

/** A release whose requests fail unless its migration has run. */
export const secondRelease = {
  "schema.sql": `${application["schema.sql"]}alter table notes add if not exists author text;\n`,
  "www/cgi-bin/note": application["www/cgi-bin/note"].replace("values ($QUERY_STRING", "values ($QUERY_STRING, 'anna'"),
  "www/index.html": "second",
};

export async function openShop(held: AsyncDisposableStack, subnet: string, certificateSeconds?: number) {
  const world = await openWorld(held, subnet, certificateSeconds);
  const { laptop, rent, records, pebble, chat, bucket } = world;
  /** All that differs from the page. Docker Hub and DNS are replaced in the servers' settings. */
  const standIns: [string | RegExp, string][] = [
    ["<this repository>", "file:///srv/skein"],
    ["#COMMIT", "#$(git -C /srv/skein rev-parse HEAD)"],
    // The laptop has no engine with which to build the package. test/host/images.ts covers that.
    [/skein hosts (add|upgrade)/g, "$& --package /srv/packages"],
    ["skein https enable", `$& --acme-directory ${pebble.directory} --acme-ca /srv/ca.pem`],
    ["YOUR-EMAIL", "ops@shop.test"],
    ["https://s3.example.com/BUCKET", bucket],
    ["https://ntfy.sh/YOUR-TOPIC", `${chat.url}/topic`],
  ];

  const withStandIns = (text: string) => standIns.reduce((result, [from, to]) => result.replaceAll(from, to), text);

  const typed: string[] = [];
  /** Runs a command on a terminal in the project's directory, after the earlier exports, and answers its question with yes. */
  function type(command: string): Promise<string> {
    const exports = typed.filter((line) => line.startsWith("export "));
    typed.push(command);
    const script = [...exports, "cd ~/shop", withStandIns(command)].join("; ");
    return laptop.run(`echo y | script -qec ${singleQuoted(script)} /dev/null`);
  }
  async function follow(heading: string, page?: string): Promise<string> {
    let output = "";
    for (const command of commandsIn(blockUnder(heading, "sh", page))) output += await type(command);
    return output;
  }

  const servers: Machine[] = [];
  const visitor = new Visitor(
    { host: (name: string) => servers.find((server) => server.name === name) } as never,
    pebble.root,
  );
  const visit = async ({ name }: Machine, path = "/") =>
    (await visitor.fetch(name, DOMAIN, { path, signal: AbortSignal.timeout(20_000) })).body.trim();
  const acknowledged: string[] = [];
  let sent = 0;

  async function addNote(server: Machine): Promise<true> {
    const note = String(++sent);
    assert.equal(await visit(server, `/cgi-bin/note?${note}`), "INSERT 0 1");
    acknowledged.push(note);
    return true;
  }

  async function lostNotes(server: Machine): Promise<string[]> {
    const expected = [...acknowledged];
    const stored = new Set((await visit(server, "/cgi-bin/notes")).split("\n"));
    return expected.filter((note) => !stored.has(note));
  }

  async function assertRows(): Promise<void> {
    for (const server of servers) await until(`${server.name} stores a note`, () => addNote(server));
    assert.deepEqual(await lostNotes(servers[0] ?? assert.fail("no server is left")), []);
  }

  /** Returns the pages that visitors of all servers saw during the action, and their errors. */
  async function seenDuring(action: () => Promise<unknown>): Promise<string[]> {
    const seen = new Set<string>();
    let isOver = false;
    const visitors = servers.map(async (server) => {
      while (!isOver) {
        seen.add(
          await addNote(server)
            .then(() => visit(server))
            .catch((error) => `${server.name}: ${error}`),
        );
        await hold("the pace of a visitor", 500);
      }
    });
    await action().finally(() => (isOver = true));
    await Promise.all(visitors);
    return [...seen].sort();
  }

  const alerts = (list: "problems" | "ended"): string[] =>
    chat
      .bodies("/topic")
      .flatMap((body) => JSON.parse(body)[list].map(({ kind, name }: Record<string, string>) => `${kind} ${name}`));

  async function rentServers(...names: string[]): Promise<void> {
    for (const server of servers.splice(0)) await server.remove();
    for (const name of names) servers.push(await rent(name));
    records.set(
      DOMAIN,
      servers.map(({ address }) => address),
    );
  }

  function write(files: Record<string, string>): void {
    for (const [path, text] of Object.entries(files)) laptop.write(`shop/${path}`, withStandIns(text));
  }

  write(shopProject());
  return {
    ...world,
    servers,
    rentServers,
    withStandIns,
    typed,
    type,
    follow,
    visitor,
    visit,
    addNote,
    lostNotes,
    assertRows,
    seenDuring,
    acknowledged,
    write,
    alerts,
  };
}
