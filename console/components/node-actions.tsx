/** The dialogs that edit a node's labels and show the command to join the swarm. */
import { useState } from "preact/hooks";
import type { NodeRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest } from "../api.ts";
import { at, editsBetween, type FieldChange } from "../edits.ts";
import { labelsText, parseLabels } from "../form.ts";
import { reasonIn } from "../format.ts";
import { Action, TextField } from "./action.tsx";
import { Change } from "./change.tsx";
import { Command, Dialog, Failure } from "./common.tsx";

/** The form and its plan, since a label may move the tasks that are constrained by it. */
export function NodeLabels({ node, close }: { readonly node: NodeRow; readonly close: () => void }) {
  // Labels that another user adds while the dialog is open are not part of the edit.
  const [before] = useState(node.labels);
  const [text, setText] = useState(labelsText(before));
  const title = `Labels of ${node.name}`;
  const [edits, setEdits] = useState<readonly FieldChange[]>();
  const run = async () => {
    const changes = editsBetween(before, parseLabels(text, before), ["Labels"]);
    if (changes.length === 0) throw new Error("No changes to apply.");
    // The preview shows the present values as the ones that it replaces.
    setEdits(changes.map((change) => ({ ...change, from: at({ Labels: node.labels }, ...change.path) })));
  };
  if (edits) {
    const back = () => setEdits(undefined);
    return <Change wish={{ kind: "nodes", id: node.id, act: "edit", title, edits, command: "", back }} close={close} />;
  }
  return (
    <Action
      title={title}
      verb="Preview changes"
      run={run}
      close={close}
      continues
      hasEdits={text !== labelsText(before)}
    >
      <TextField label="Labels" hint="zone=a, one per line" rows={5} value={text} set={setText} />
      <p class="soft">
        Services select nodes by a constraint such as <code>node.labels.zone==a</code>.
      </p>
    </Action>
  );
}

type JoinRole = "worker" | "manager";

export function JoinCommand({ close }: { readonly close: () => void }) {
  const [shown, setShown] = useState<{ readonly role: JoinRole; readonly command: string }>();
  const [error, setError] = useState("");
  const [isRotating, setRotating] = useState(false);
  const load = async (role: JoinRole, rotate: boolean) => {
    setError("");
    setShown({ role, ...(await apiRequest<{ command: string }>("/api/swarm/join-command", { role, rotate })) });
  };
  if (shown && isRotating) {
    const { role } = shown;
    return (
      <Action
        title={`Replace the ${role} token`}
        verb="Replace"
        danger={true}
        run={() => load(role, true)}
        close={() => setRotating(false)}
        command={`docker swarm join-token --rotate ${role}`}
      >
        <p>Commands and scripts with the present token stop working. Nodes that have joined are not affected.</p>
      </Action>
    );
  }
  return (
    <Dialog label="Add a node" className="change" close={close}>
      <h2>Add a node</h2>
      <p>Run the command on the new host. Its token admits any host, so keep it secret.</p>
      <div class="buttons spaced">
        {(["worker", "manager"] as const).map((role) => (
          <button
            key={role}
            type="button"
            aria-pressed={shown?.role === role}
            onClick={() => void load(role, false).catch((reason) => setError(reasonIn(reason)))}
          >
            Show the command for a {role}
          </button>
        ))}
      </div>
      {shown && <Command key={shown.command} text={shown.command} />}
      <Failure text={error} />
      <div class="buttons end">
        {shown && (
          <button type="button" class="plain before" onClick={() => setRotating(true)}>
            Replace the token …
          </button>
        )}
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
