/** The button and dialog that remove a stack. The dialog lists what is removed, and asks for the stack's name. */
import type { StackContents } from "../../src/console-server/types.ts";
import { apiRequest, ONCE, useApi } from "../api.ts";
import { navigate } from "../router.ts";
import { Action, Opener, RemovalBlockers } from "./action.tsx";
import { Failure } from "./common.tsx";
import { shellWord } from "../../src/base/quoting.ts";

export function RemoveStack({ name }: { readonly name: string }) {
  return <Opener label="Remove …" dialog={(close) => <Confirmation name={name} close={close} />} />;
}

function Confirmation({ name, close }: { readonly name: string; readonly close: () => void }) {
  const path = `/api/stacks/${encodeURIComponent(name)}`;
  const { value, error } = useApi<StackContents>(`${path}/contents`, 0, ONCE);
  const users = useApi<readonly string[]>(`${path}/users`, 0, ONCE);
  const run = async () => {
    await apiRequest(`${path}/remove`, {});
    navigate("/stacks");
  };
  return (
    <Action
      title={`Remove the stack ${name}`}
      verb="Remove"
      run={run}
      close={close}
      confirm={name}
      danger={true}
      disabled={!value || users.value?.length !== 0}
      command={`docker stack rm ${shellWord(name)}`}
    >
      <Failure text={error || users.error} />
      <RemovalBlockers users={users.value} />
      <dl class="facts">
        {Object.entries(value ?? {})
          .filter(([, names]) => names.length > 0)
          .map(([kind, names]) => (
            <>
              <dt>Removes {kind}</dt>
              <dd>{names.join(", ")}</dd>
            </>
          ))}
      </dl>
      <p>Its history of releases is deleted, so it cannot be rolled back. Volumes and their data stay on the nodes.</p>
    </Action>
  );
}
