/** Entry point of the page: layout, navigation and connection status. */
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Summary } from "../src/diagnostics/watch/types.ts";
import { useAbout, usePermission } from "./capabilities.ts";
import { Help, Jump } from "./components/shortcuts.tsx";
import { SignIn } from "./components/sign-in.tsx";
import { Drawer } from "./components/terminals.tsx";
import { clock } from "./format.ts";
import { Loading, StaleNotice } from "./loading.tsx";
import { Notices } from "./notices.tsx";
import { EventsPage } from "./pages/events.tsx";
import { FlowsPage } from "./pages/flows.tsx";
import { ImagesPage } from "./pages/images.tsx";
import { LogsPage } from "./pages/logs.tsx";
import { NetworkPage } from "./pages/network.tsx";
import { NetworksPage } from "./pages/networks.tsx";
import { NodePage } from "./pages/node.tsx";
import { NodesPage } from "./pages/nodes.tsx";
import { OverviewPage } from "./pages/overview.tsx";
import { SecretsPage } from "./pages/secrets.tsx";
import { ServicePage } from "./pages/service.tsx";
import { ServicesPage } from "./pages/services.tsx";
import { StackPage, StacksPage } from "./pages/stacks.tsx";
import { VolumesPage } from "./pages/volumes.tsx";
import { pause } from "./retry.ts";
import { type PageLocation, useLocation } from "./router.ts";
import {
  beginSession,
  currentSession,
  hasLink,
  isSigningOut,
  isTeam,
  type SessionStart,
  signOut,
  whenInSession,
} from "./session.ts";
import { connect, onDropData, useConnection, useTopic, whenComplete } from "./subscriptions.ts";

const sections = [
  { at: "", title: "Overview" },
  { at: "services", title: "Services" },
  { at: "networks", title: "Networks" },
  { at: "flows", title: "Flows" },
  { at: "nodes", title: "Nodes" },
  { at: "stacks", title: "Stacks" },
  { at: "secrets", title: "Secrets" },
  { at: "configs", title: "Configs" },
  { at: "volumes", title: "Volumes" },
  { at: "images", title: "Images" },
  { at: "logs", title: "Logs" },
  { at: "events", title: "Events" },
] as const;

function titleOf({ path: [section = "", name] }: PageLocation): string {
  return name ?? sections.find(({ at }) => at === section)?.title ?? "Skein";
}

function Page({ place: { path } }: { readonly place: PageLocation }) {
  const [section, name] = path;
  if (section === undefined) return <OverviewPage />;
  if (section === "services") return name === undefined ? <ServicesPage /> : <ServicePage key={name} name={name} />;
  if (section === "nodes") return name === undefined ? <NodesPage /> : <NodePage key={name} name={name} />;
  if (section === "stacks") return name === undefined ? <StacksPage /> : <StackPage key={name} name={name} />;
  if (section === "networks") return name === undefined ? <NetworksPage /> : <NetworkPage key={name} name={name} />;
  if (section === "flows") return <FlowsPage />;
  if (section === "secrets") return <SecretsPage key={section} type="secret" />;
  if (section === "configs") return <SecretsPage key={section} type="config" />;
  if (section === "volumes") return <VolumesPage />;
  if (section === "images") return <ImagesPage />;
  if (section === "logs") return <LogsPage />;
  if (section === "events") return <EventsPage />;
  return <h1>Page not found</h1>;
}

function Frame() {
  const place = useLocation();
  const link = useConnection();
  const change = usePermission("operate");
  const mayRead = usePermission("logs");
  const { name = "", role } = useAbout() ?? {};
  const summary = useTopic("summary").rows.get("summary") as Summary | undefined;
  const main = useRef<HTMLElement>(null);
  const [open, setOpen] = useState<"" | "help" | "jump">("");
  const at = place.path.join("/");
  const node = useTopic(place.path[0] === "nodes" ? "nodes" : "").rows.get(place.path[1] ?? "");
  const first = useRef(true);
  useEffect(() => {
    document.title = `${node?.name ?? titleOf(place)} · ${summary?.host ?? "Skein"}`;
  }, [at, node?.name, summary?.host]);
  // Use a layout effect, because a quick key press could move the focus before a deferred effect runs.
  useLayoutEffect(() => {
    // Move the focus so that screen readers announce the new page and Tab continues within it.
    if (!first.current) main.current?.focus({ preventScroll: true });
    first.current = false;
  }, [at]);
  const isLost = link.state === "lost" || link.state === "ended";
  return (
    <div class={`frame${isLost ? " lost" : ""}`}>
      {isLost && (
        <div class="bar" role="status">
          {link.state === "ended" &&
            "The session has ended. Restart the console and open its new link to reconnect this tab."}
          {link.state === "lost" && "No connection: "}
          {link.state === "lost" && (
            <>
              {link.why}. Showing data from {clock(link.since)}.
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
                {role} ·{" "}
                <button
                  type="button"
                  class="plain inline"
                  onClick={() => {
                    history.replaceState(null, "", "/");
                    signOut();
                  }}
                >
                  Sign out
                </button>
              </span>
            </>
          ) : (
            role && <span class={change ? "mode change" : "mode"}>{change ? "Changes enabled" : "Read-only"}</span>
          )}
          <button type="button" class="plain wide" onClick={() => setOpen("help")}>
            Shortcuts
          </button>
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        {!isLost && <Loading />}
        {!isLost && <StaleNotice />}
        <Notices />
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
        Each link works once. For a new one, press Enter in the terminal of <code>skein console</code>, or start it
        again.
      </p>
    </main>
  );
}

function SigningOut() {
  return (
    <main class="stop">
      <h1>Signing out …</h1>
      <p class="late brief" role="alert">
        The session is still open, because the console is not responding. This page keeps trying to end it. Before you
        leave this computer, wait for the sign-in page, or delete the browser's cookies for this site.
      </p>
    </main>
  );
}

/**
 * The page is rendered detached until its data has arrived or `EMPTY_MS` has passed. Laying out and painting an empty
 * page first would double the work and delay the content.
 */
const body = document.createElement("div");
const EMPTY_MS = 150;
// Attach only once, because reattaching would lose the focus.
const attach = () => {
  if (!body.isConnected) document.body.replaceChildren(body);
};

function show(start: SessionStart): void {
  if (start.is === "in") connect();
  else attach();
  // Another tab may sign in, or share its session late.
  if (start.is !== "in") void whenInSession().then(() => show({ is: "in" }));
  render(
    start.is === "in" ? (
      <Frame />
    ) : start.is === "out" ? (
      <Stopped why={start.why} />
    ) : (
      <SignIn door={start.door} done={() => show({ is: "in" })} />
    ),
    body,
  );
}

async function begin(): Promise<void> {
  if (isSigningOut()) {
    render(<SigningOut />, body);
    attach();
  }
  show(await beginSession());
}

// Starts afresh without a reload, which would leave a blank page if the browser's network changed at that moment.
onDropData(() => {
  render(null, body);
  document.title = "Skein";
  if (currentSession()) show({ is: "in" });
  else void begin();
});

// Render early to collect the page's topics, so that they are requested as soon as there is a session.
if (hasLink()) show({ is: "in" });
await begin();
// Attach only once there is a session, since the user may navigate as soon as the page is visible.
void Promise.race([whenComplete, pause(EMPTY_MS)]).then(attach);
// Opening a new link in this tab changes only the fragment and does not reload the page.
addEventListener("hashchange", () => {
  if (hasLink()) void begin();
});
