/** The dialog that deploys a Compose file. It shows the differences from the running stack before applying them. */
import { useState } from "preact/hooks";
import type { ComparedService } from "../../src/base/stacks/types.ts";
import type { StackExport, UploadPreview } from "../../src/console-server/types.ts";
import type { PlanView } from "../../src/diagnostics/inspect/types.ts";
import { apiRequest } from "../api.ts";
import { download } from "../download.ts";
import { showWarnings } from "../notices.tsx";
import { navigate, stackAt } from "../router.ts";
import { isHarmful, planSentence } from "../plan.ts";
import { useStackChange } from "../stack-changes.ts";
import { list, reasonIn } from "../format.ts";
import { Dialog, Failure } from "./common.tsx";
import { Differences } from "./differences.tsx";
import { AttachmentFields, noAttachments, uploadBody } from "./upload.tsx";
import { PinNotes, Warnings } from "./plan.tsx";

type Compared = UploadPreview<PlanView>;

/** `stack` is "" for a new stack. */
export function Deploy({ stack }: { readonly stack: string }) {
  const [file, setFile] = useState<string>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const open = async () => {
    if (stack === "") return setFile("services:\n  web:\n    image: nginx\n");
    setBusy(true);
    setError("");
    await apiRequest<StackExport>(`/api/stacks/${encodeURIComponent(stack)}/compose`).then(
      (exported) => setFile(exported.file),
      (reason) => setError(reasonIn(reason)),
    );
    setBusy(false);
  };
  return (
    <>
      <button type="button" disabled={busy} onClick={() => void open()}>
        {stack === "" ? "Deploy a Compose file …" : "Compose file …"}
      </button>
      <Failure text={error} />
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
  const [attachments, setAttachments] = useState(noAttachments);
  const [found, setFound] = useState<Compared>();
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const { apply, waiting } = useStackChange<Compared>(name, "deploy", setFound);
  const isRisky = found && (found.unsetVariables.length > 0 || found.services.some(isRiskyChange));
  const send = async () => {
    setBusy(true);
    setError("");
    try {
      const body = { file, ...uploadBody(attachments) };
      if (!found) setFound(await apiRequest<Compared>(`/api/stacks/${encodeURIComponent(name)}/compare`, body));
      else {
        const warnings = await apply({ ...body, fingerprint: found.fingerprint });
        showWarnings(`Deployed ${name}`, warnings, found.services.filter(isAffected).flatMap(warningsOf));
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
          void send();
        }}
      >
        <h2>{stack === "" ? "Deploy a Compose file" : `${stack} as a Compose file`}</h2>
        {stack === "" && (
          <div class="field">
            <label for="stack-name">Stack name</label>
            <input
              id="stack-name"
              value={name}
              disabled={found !== undefined}
              required
              onInput={(event) => setName(event.currentTarget.value.trim())}
            />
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
              rows={16}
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
            <AttachmentFields value={attachments} change={setAttachments} fail={setError} />
          </>
        )}
        {waiting && <p role="status">{waiting}</p>}
        <Failure text={error} />
        <div class="buttons end">
          {!found && stack !== "" && (
            <button type="button" class="plain before" onClick={() => download(`${stack}.yml`, [file])}>
              Download
            </button>
          )}
          {found && (
            <button type="button" class="plain before" disabled={busy} onClick={() => setFound(undefined)}>
              Back to the file
            </button>
          )}
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class={isRisky ? "danger" : "main"} disabled={busy || name === ""}>
            {isRisky ? "Apply anyway" : found ? "Apply" : "Preview changes"}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

export const isRiskyChange = ({ plan }: ComparedService<PlanView>): boolean =>
  plan !== undefined && (isHarmful(plan) || plan.waiting !== undefined);

const isAffected = ({ changed, plan }: ComparedService) => changed || plan !== undefined;
const warningsOf = ({ warnings, writeWarnings = [] }: ComparedService) => [...warnings, ...writeWarnings];

export function ServiceChange({ service }: { readonly service: ComparedService<PlanView> }) {
  const { after, before, name, newImage, plan } = service;
  return (
    <section>
      <h3>
        {name} {before === undefined && <span class="soft">new</span>}
      </h3>
      <Differences before={before} after={after} />
      {newImage && <p>New image: {newImage}.</p>}
      {plan && <p class={isHarmful(plan) ? "bad" : ""}>{planSentence(plan)}</p>}
      {plan && <PinNotes plan={plan} />}
      <Warnings warnings={warningsOf(service)} shown={plan?.leftData} />
    </section>
  );
}

function Difference({ found }: { readonly found: Compared }) {
  const { contents, networks, others, services, unsetVariables, warnings } = found;
  const affected = services.filter(isAffected);
  const named = (isNew: boolean) =>
    contents.filter((one) => one.isNew === isNew).map(({ kind, name }) => `${kind} ${name}`);
  const [created, replaced] = [[...networks.map((name) => `network ${name}`), ...named(true)], named(false)];
  return (
    <div class="difference">
      {affected.length + created.length + replaced.length === 0 && (
        <p class="verdict">The running stack matches the file.</p>
      )}
      {unsetVariables.length > 0 && <p class="bad">Not set, and therefore empty: {list(unsetVariables)}.</p>}
      {created.length > 0 && <p>New: {list(created)}.</p>}
      {replaced.length > 0 && <p>New content: {list(replaced)}.</p>}
      {affected.map((service) => (
        <ServiceChange key={service.name} service={service} />
      ))}
      {others.length > 0 && <p class="soft">Not in the file and left unchanged: {list(others)}.</p>}
      {warnings.length > 0 && <pre class="warnings">{warnings.join("\n")}</pre>}
    </div>
  );
}
