/** The page's frame: where one is, the way elsewhere, and how the connection is. Start reading here. */
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Summary } from "../src/engine/watch/types.ts";
import { pause } from "./retry.ts";
import { connect, disconnect, useConnection, useTopic, whenComplete } from "./subscriptions.ts";
import { EventsPage } from "./pages/events.tsx";
import { LogsPage } from "./pages/logs.tsx";
import { NetworksPage } from "./pages/networks.tsx";
import { NodePage } from "./pages/node.tsx";
import { NodesPage } from "./pages/nodes.tsx";
import { OverviewPage } from "./pages/overview.tsx";
import { ServicePage } from "./pages/service.tsx";
import { ServicesPage } from "./pages/services.tsx";
import { StackPage, StacksPage } from "./pages/stacks.tsx";
import { Help, Jump } from "./components/shortcuts.tsx";
import { SignIn } from "./components/sign-in.tsx";
import { Ago } from "./components/common.tsx";
import { Drawer } from "./components/terminals.tsx";
import { navigate, type PageLocation, useLocation } from "./router.ts";
import { useAbout, usePermission } from "./capabilities.ts";
import { type SessionStart, beginSession, hasLink, isTeam, signOut } from "./session.ts";

const sections = [
  { at: "", title: "Now" },
  { at: "services", title: "Services" },
  { at: "networks", title: "Networks" },
  { at: "nodes", title: "Nodes" },
  { at: "stacks", title: "Stacks" },
  { at: "logs", title: "Logs" },
  { at: "events", title: "Events" },
] as const;

const roleWords = { look: "looks", logs: "reads logs", operate: "operates", own: "owner" } as const;

function titleOf({ path: [section = "", name] }: PageLocation): string {
  return name ?? sections.find(({ at }) => at === section)?.title ?? "Skein";
}

function Page({ place: { path } }: { readonly place: PageLocation }) {
  const [section, name] = path;
  if (section === undefined) return <OverviewPage />;
  if (section === "services") return name === undefined ? <ServicesPage /> : <ServicePage key={name} name={name} />;
  if (section === "nodes") return name === undefined ? <NodesPage /> : <NodePage key={name} name={name} />;
  if (section === "stacks") return name === undefined ? <StacksPage /> : <StackPage key={name} name={name} />;
  if (section === "networks") return <NetworksPage />;
  if (section === "logs") return <LogsPage />;
  if (section === "events") return <EventsPage />;
  return <h1>There is no such page.</h1>;
}

function Frame() {
  const place = useLocation();
  const link = useConnection();
  const change = usePermission("operate");
  const mayRead = usePermission("logs");
  const { name = "", role } = useAbout() ?? {};
  const summary = useTopic("now").rows.get("summary") as Summary | undefined;
  const main = useRef<HTMLElement>(null);
  const [open, setOpen] = useState<"" | "help" | "jump">("");
  const at = place.path.join("/");
  const first = useRef(true);
  useEffect(() => {
    document.title = `${titleOf(place)} · ${summary?.host ?? "Skein"}`;
  }, [at, summary?.host]);
  // With the drawing, not after it: a key pressed at once may already have put the focus elsewhere.
  useLayoutEffect(() => {
    // Whoever reads by ear hears the new page, and Tab goes on within it.
    if (!first.current) main.current?.focus({ preventScroll: true });
    first.current = false;
  }, [at]);
  const isLost = link.state === "lost" || link.state === "ended";
  return (
    <div class={`frame${isLost ? " lost" : ""}${change ? " changes" : ""}`}>
      {isLost && (
        <div class="bar" role="status">
          {link.state === "ended" &&
            (isTeam() ? (
              <>
                You are signed out.{" "}
                <a href="/" target="_blank" rel="noopener">
                  Sign in in another tab
                </a>
                : this one then goes on, and nothing that you typed is lost.
              </>
            ) : (
              "This console has ended. Start it again and open its new link: this tab then goes on."
            ))}
          {link.state === "lost" && "No connection: "}
          {link.state === "lost" && (
            <>
              {link.why}. What is shown is as it was <Ago at={link.since} /> ago.
            </>
          )}
        </div>
      )}
      <header class="side">
        <a class="brand" href="/">
          <img src="/icon.svg" alt="" />
          Skein
        </a>
        <nav aria-label="Pages">
          <ul>
            {sections
              .filter(({ at }) => at !== "logs" || mayRead)
              .map((section) => (
                <li key={section.at}>
                  <a
                    href={`/${section.at}`}
                    {...((place.path[0] ?? "") === section.at && { "aria-current": "page" as const })}
                  >
                    {section.title}
                  </a>
                </li>
              ))}
          </ul>
        </nav>
        <div class="about">
          <b>{summary?.host}</b>
          <span class="wide">
            {summary && summary.role !== "none" ? `${summary.role}, ` : ""}Skein {summary?.version}
          </span>
          {isTeam() ? (
            <>
              <span class="who" title={name}>
                {name}
              </span>
              <span>
                {roleWords[role ?? "look"]} ·{" "}
                <button type="button" class="plain inline" onClick={() => void leave()}>
                  Sign out
                </button>
              </span>
            </>
          ) : (
            role && <span class={change ? "mode change" : "mode"}>{change ? "Changes are on" : "Only looks"}</span>
          )}
          <button type="button" class="plain wide" onClick={() => setOpen("help")}>
            Keys
          </button>
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        <Page place={place} />
      </main>
      <Drawer />
      <Help open={open === "help"} show={setOpen} />
      <Jump open={open === "jump"} show={setOpen} />
    </div>
  );
}

function Stopped({ why }: { readonly why: string }) {
  return (
    <main class="stop">
      <h1>{why}</h1>
      <p>
        A link opens the console once. Press Enter where <code>skein console</code> runs for another one, or start it
        again.
      </p>
    </main>
  );
}

/**
 * Drawn outside of the document until what it shows has come, or is late: what a browser lays out and paints empty first, it does
 * twice, and the list is there later.
 */
const body = document.createElement("div");
const EMPTY_MS = 150;
// Once: taken out and put back, it would lose the focus.
const putIn = () => {
  if (!body.isConnected) document.body.replaceChildren(body);
};

function show(beginning: SessionStart): void {
  if (beginning.is === "in") connect();
  else putIn();
  render(
    beginning.is === "in" ? (
      <Frame />
    ) : beginning.is === "out" ? (
      <Stopped why={beginning.why} />
    ) : (
      <SignIn door={beginning.door} done={() => show({ is: "in" })} />
    ),
    body,
  );
}

/** Without loading the page anew: a browser whose network changes at that moment would show nothing at all. */
async function leave(): Promise<void> {
  await signOut();
  disconnect();
  navigate("/");
  show(await beginSession());
}

// What the page looks at is known once it is drawn: then it is asked for as soon as there is a session.
if (hasLink()) show({ is: "in" });
show(await beginSession());
// Not before there is a session: whoever sees the page may go elsewhere on it.
void Promise.race([whenComplete, pause(EMPTY_MS)]).then(putIn);
// The next link, opened in a tab that is here already, is no new page to the browser.
addEventListener("hashchange", () => {
  if (hasLink()) void beginSession().then(show);
});
