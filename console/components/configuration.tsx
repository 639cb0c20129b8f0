/** Shows a service's configuration as readable sections, and what its last update changed. */
import { type Fact, factSections, factsOf } from "../spec-facts.ts";
import { Failure } from "./common.tsx";
import { Differences, useObjectNames, useSpecs } from "./differences.tsx";

/** The sections that are mentioned even when they are empty, since their absence matters. */
const absences: Partial<Record<Fact["section"], string>> = {
  Ports: "published ports",
  Mounts: "mounts",
  Environment: "environment variables",
  Secrets: "secrets",
  Configs: "configs",
  Resources: "resource limits",
  "Health check": "health check (other than the image's)",
  Placement: "placement constraints",
};

export function Configuration({ id }: { readonly id: string }) {
  const { stored, current, previous, error } = useSpecs(id);
  const nameOf = useObjectNames(current);
  if (current === undefined) return <Failure text={error} />;
  // The stack's own labels repeat what the page shows above.
  const facts = factsOf(current, nameOf).filter(({ label }) => !label.startsWith("com.docker.stack."));
  const sections = Map.groupBy(facts, ({ section }) => section);
  const absent = factSections.flatMap((section) => (sections.has(section) ? [] : (absences[section] ?? [])));
  return (
    <>
      <h2>Configuration</h2>
      <div class="cards">
        {[...sections].map(([section, facts]) => (
          <section key={section} class="card">
            <h3>{section}</h3>
            <Facts facts={facts} />
          </section>
        ))}
      </div>
      {absent.length > 0 && <p class="soft">Not set: {absent.join(", ")}.</p>}
      {previous !== undefined && (
        <details>
          <summary>
            <h2 class="inline">Last change</h2> field by field
          </summary>
          <Differences before={previous} after={current} heads={["Before", "Now"]} />
        </details>
      )}
      <details>
        <summary>
          <h2 class="inline">Specification</h2> as JSON
        </summary>
        {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a scrollable region must be focusable */}
        <pre tabIndex={0}>{JSON.stringify(stored, null, 2)}</pre>
      </details>
    </>
  );
}

/** These sections have names of any length, which would not fit a column. */
const assignments: readonly Fact["section"][] = ["Skein options", "Environment", "Labels", "Container labels", "Other"];

function Facts({ facts }: { readonly facts: readonly Fact[] }) {
  if (facts.some(({ section }) => assignments.includes(section))) {
    return (
      <ul class="explained">
        {facts.map(({ label, value, note }) => (
          <li key={label}>
            {note}
            <code class={note ? "why soft" : "why"}>
              <span class="soft">{label}=</span>
              {value}
            </code>
          </li>
        ))}
      </ul>
    );
  }
  return (
    <dl class="facts">
      {facts.map(({ label, value }) => (
        <>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </>
      ))}
    </dl>
  );
}
