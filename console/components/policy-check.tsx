/** Asks the managers whether network policy allows a connection, and which label decides. It sends no packet. */
import { useId, useState } from "preact/hooks";
import { apiRequest } from "../api.ts";
import { byName, reasonIn } from "../format.ts";
import { useTopic } from "../subscriptions.ts";
import { Failure } from "./common.tsx";

interface Verdict {
  readonly verdict: "allowed" | "refused" | "audited";
  /** "" if no policy applies. */
  readonly label: string;
  readonly reason: string;
  readonly warnings: readonly string[];
}

const verdicts = {
  allowed: { text: "Allowed", tone: "good" },
  refused: { text: "Refused", tone: "bad" },
  audited: { text: "Allowed only by audit mode", tone: "warn" },
} as const;

export function PolicyCheck({ to }: { readonly to: string }) {
  const services = [...useTopic("services").rows.values()].sort(byName);
  const [question, setQuestion] = useState({ from: "", to, port: "" });
  const [result, setResult] = useState<Verdict>();
  const [error, setError] = useState("");
  const names = useId();
  const field = (name: keyof typeof question, label: string, hint: string) => (
    <label class="field">
      <span>{label}</span>
      <input
        required
        type="text"
        list={name === "port" ? "" : names}
        placeholder={hint}
        value={question[name]}
        onInput={({ currentTarget: { value } }) => {
          setQuestion((known) => ({ ...known, [name]: value }));
          setResult(undefined);
        }}
      />
    </label>
  );
  return (
    <details>
      <summary>
        <h2 class="inline">Policy check</h2> of a connection
      </summary>
      <form
        class="inline-form"
        onSubmit={(event) => {
          event.preventDefault();
          setError("");
          const query = new URLSearchParams(Object.entries(question).map(([name, text]) => [name, text.trim()]));
          apiRequest<Verdict>(`/api/policy/check?${query}`).then(setResult, (reason) => setError(reasonIn(reason)));
        }}
      >
        {field("from", "Caller", "service")}
        {field("to", "Callee", "service, address or DNS name")}
        {field("port", "Callee's port", "5432 or 53/udp")}
        <datalist id={names}>
          {services.map(({ id, name }) => (
            <option key={id} value={name} />
          ))}
        </datalist>
        <button type="submit">Check</button>
      </form>
      <Failure text={error} />
      {result && (
        <div class="policy-verdict" role="status">
          <b class={verdicts[result.verdict].tone}>{verdicts[result.verdict].text}:</b> {result.reason}
          {result.label && (
            <span class="why soft">
              Decided by <code>{result.label}</code>
            </span>
          )}
          {result.warnings.map((warning) => (
            <span key={warning} class="why warn">
              {warning}
            </span>
          ))}
        </div>
      )}
    </details>
  );
}
