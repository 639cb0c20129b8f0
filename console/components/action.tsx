/** Dialogs for actions that have no plan: creating and removing objects. */
import type { ComponentChildren } from "preact";
import { useId, useState } from "preact/hooks";
import { reasonIn } from "../format.ts";
import { Command, Dialog, Failure } from "./common.tsx";

interface ActionProps {
  readonly title: string;
  /** The label of the button that runs the action. */
  readonly verb: string;
  /** The dialog closes when this resolves, and shows the error if it rejects. */
  readonly run: () => Promise<unknown>;
  readonly close: () => void;
  readonly danger?: boolean;
  readonly disabled?: boolean;
  /** Text that the user must type first. */
  readonly confirm?: string;
  /** The equivalent CLI command. */
  readonly command?: string;
  readonly className?: string;
  /** The dialog stays when `run` resolves, because another takes its place. */
  readonly continues?: boolean;
  /** Whether closing would lose the user's work. By default it would once a field has changed. */
  readonly hasEdits?: boolean | undefined;
  /** A secondary button, before the others. */
  readonly extra?: ComponentChildren;
  readonly children?: ComponentChildren;
}

export function Action({ title, verb, run, close, danger, confirm, command, children, ...more }: ActionProps) {
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const [typed, setTyped] = useState("");
  const isReady = !busy && !more.disabled && (confirm === undefined || typed === confirm);
  const submit = async () => {
    setBusy(true);
    setError("");
    try {
      await run();
      if (!more.continues) close();
    } catch (reason) {
      setError(reasonIn(reason));
    }
    setBusy(false);
  };
  return (
    <Dialog label={title} className={more.className ?? "change"} hasEdits={more.hasEdits} close={close}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (isReady) void submit();
        }}
      >
        <h2>{title}</h2>
        {children}
        {confirm !== undefined && <TextField label={`Type ${confirm} to confirm`} value={typed} set={setTyped} />}
        <Failure text={error} />
        <div class="buttons end">
          {more.extra}
          <button type="button" onClick={close}>
            Cancel
          </button>
          <button type="submit" class={danger ? "danger" : "main"} disabled={!isReady}>
            {verb}
          </button>
        </div>
        {command && <Command text={command} />}
      </form>
    </Dialog>
  );
}

/** A button that opens a dialog. */
export function Opener({
  label,
  className = "",
  dialog,
}: {
  readonly label: ComponentChildren;
  readonly className?: string;
  readonly dialog: (close: () => void) => ComponentChildren;
}) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button type="button" class={className} onClick={() => setOpen(true)}>
        {label}
      </button>
      {isOpen && dialog(() => setOpen(false))}
    </>
  );
}

interface TextFieldProps {
  readonly label: string;
  readonly value: string;
  readonly set: (value: string) => void;
  readonly hint?: string;
  readonly required?: boolean;
  /** Makes it a multi-line field with at least this many rows. */
  readonly rows?: number;
}

export function TextField({ label, value, set, hint = "", required = false, rows = 0 }: TextFieldProps) {
  const id = useId();
  // Spell checkers may send the text to a server, and autofill would store it.
  const common = { id, value, required, placeholder: hint, spellcheck: false, autocomplete: "off" };
  return (
    <div class={rows > 0 ? "field tall" : "field"}>
      <label for={id}>{label}</label>
      {rows > 0 ? (
        <textarea
          {...common}
          rows={Math.max(rows, Math.min(8, value.split("\n").length))}
          onInput={(event) => set(event.currentTarget.value)}
        />
      ) : (
        <input {...common} onInput={(event) => set(event.currentTarget.value)} />
      )}
    </div>
  );
}

export function CheckField({
  label,
  value,
  set,
}: {
  readonly label: string;
  readonly value: boolean;
  readonly set: (value: boolean) => void;
}) {
  return (
    <label class="check">
      <input type="checkbox" checked={value} onChange={(event) => set(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

/** Shows why a removal is not possible. */
export function RemovalBlockers({ users = [] }: { readonly users: readonly string[] | undefined }) {
  return users.length > 0 ? <p class="warn">{users.join(" ")} It cannot be removed until that has changed.</p> : null;
}
