/** The dialog that deploys a Compose file. It shows the differences from the running stack before applying them. */
import { useState } from "preact/hooks";
import type { PlanView } from "../../src/engine/inspect/types.ts";
import { apiRequest } from "../api.ts";
import { editsBetween } from "../edits.ts";
import { navigate, stackAt } from "../router.ts";
import { planSentence } from "../plan.ts";
import { list, reasonIn } from "../format.ts";
import { Edits } from "./change.tsx";
import { Dialog, Failure } from "./common.tsx";

interface Compared {
  readonly services: readonly {
    readonly name: string;
    readonly before?: unknown;
    readonly after: unknown;
    readonly plan?: PlanView;
  }[];
  readonly networks: readonly string[];
  /** Services of the stack that are not in the file. */
  readonly others: readonly string[];
}

/** `stack` is "" for a new stack. */
export function Deploy({ stack }: { readonly stack: string }) {
  const [file, setFile] = useState<string>();
  const open = async () => {
    if (stack === "") setFile("services:\n  web:\n    image: nginx\n");
    else setFile((await apiRequest<{ file: string }>(`/api/stacks/${encodeURIComponent(stack)}/compose`)).file);
  };
  return (
    <>
      <button type="button" onClick={() => void open()}>
        {stack === "" ? "Deploy a Compose file …" : "Compose file …"}
      </button>
      {file !== undefined && <Sheet stack={stack} first={file} close={() => setFile(undefined)} />}
    </>
  );
}

function Sheet({
  stack,
  first,
  close,
}: {
  readonly stack: string;
  readonly first: string;
  readonly close: () => void;
}) {
  const [name, setName] = useState(stack);
  const [file, setFile] = useState(first);
  const [found, setFound] = useState<Compared>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const send = async (what: "compare" | "deploy") => {
    setBusy(true);
    setError("");
    try {
      const response = await apiRequest<Compared>(`/api/stacks/${encodeURIComponent(name)}/${what}`, { file });
      if (what === "compare") setFound(response);
      else {
        close();
        navigate(stackAt(name));
      }
    } catch (reason) {
      setError(reasonIn(reason));
    }
    setBusy(false);
  };
  const read = (files: FileList | null | undefined) => void files?.[0]?.text().then(setFile);
  return (
    <Dialog label="Compose file" className="edit" close={close}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          void send(found ? "deploy" : "compare");
        }}
      >
        <h2>{stack === "" ? "Deploy a Compose file" : `${stack} as a Compose file`}</h2>
        {stack === "" && (
          <div class="field">
            <label for="stack-name">Stack name</label>
            <input id="stack-name" value={name} required onInput={(event) => setName(event.currentTarget.value)} />
          </div>
        )}
        {found ? (
          <Difference found={found} />
        ) : (
          <>
            <textarea
              class="all"
              aria-label="Compose file"
              spellcheck={false}
              rows={20}
              value={file}
              onInput={(event) => setFile(event.currentTarget.value)}
              onDragOver={(event) => event.preventDefault()}
              onDrop={(event) => {
                event.preventDefault();
                read(event.dataTransfer?.files);
              }}
            />
            <p class="soft">
              Or upload a file:{" "}
              <input type="file" aria-label="File" onChange={(event) => read(event.currentTarget.files)} />
            </p>
          </>
        )}
        <Failure text={error} />
        <div class="buttons end">
          {found && (
            <button type="button" class="plain before" onClick={() => setFound(undefined)}>
              Back to the file
            </button>
          )}
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class="main" disabled={busy || name === ""}>
            {found ? "Apply" : "Preview changes"}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

function Difference({ found: { networks, others, services } }: { readonly found: Compared }) {
  const changed = services.filter(({ after, before }) => editsBetween(before, after).length > 0);
  return (
    <div class="difference">
      {changed.length === 0 && networks.length === 0 && <p class="verdict">The running stack matches the file.</p>}
      {networks.length > 0 && (
        <p>
          New: {networks.length === 1 ? "network" : "networks"} {list(networks)}.
        </p>
      )}
      {changed.map(({ after, before, name, plan }) => (
        <section key={name}>
          <h3>{name}</h3>
          {before === undefined ? <p>New.</p> : <Edits edits={editsBetween(before, after)} />}
          {plan && <p>{planSentence(plan)}</p>}
        </section>
      ))}
      {others.length > 0 && <p class="soft">Not in the file and left unchanged: {list(others)}.</p>}
    </div>
  );
}
