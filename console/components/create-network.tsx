/** The dialog that creates an overlay network. */
import { useState } from "preact/hooks";
import { apiRequest } from "../api.ts";
import { parseLabels } from "../form.ts";
import { showWarnings } from "../notices.tsx";
import { navigate, networkAt } from "../router.ts";
import { Action, CheckField, TextField } from "./action.tsx";

export function CreateNetwork({ close }: { readonly close: () => void }) {
  const [name, setName] = useState("");
  const [subnet, setSubnet] = useState("");
  const [labels, setLabels] = useState("");
  const [attachable, setAttachable] = useState(false);
  const [internal, setInternal] = useState(false);
  const [encrypted, setEncrypted] = useState(false);
  const run = async () => {
    const texts = { name: name.trim(), subnet: subnet.trim(), labels: parseLabels(labels) };
    const body = { ...texts, attachable, internal, encrypted };
    const { warnings } = await apiRequest<{ warnings: string[] }>("/api/networks/create", body);
    showWarnings(`Created the network ${texts.name}`, warnings);
    navigate(networkAt(texts.name));
  };
  return (
    <Action title="Create an overlay network" verb="Create" run={run} close={close}>
      <div class="fields">
        <TextField label="Name" value={name} set={setName} required />
        <TextField label="Subnet" hint="automatic, or 10.0.9.0/24" value={subnet} set={setSubnet} />
      </div>
      <CheckField label="Attachable: standalone containers may join" value={attachable} set={setAttachable} />
      <CheckField label="Internal: no route to the outside" value={internal} set={setInternal} />
      <CheckField label="Encrypted: IPsec between nodes" value={encrypted} set={setEncrypted} />
      <TextField label="Labels" hint="name=value, one per line" rows={2} value={labels} set={setLabels} />
    </Action>
  );
}
