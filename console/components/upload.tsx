/** The fields for what a stack file refers to: other files, variables, and the directory of relative bind mounts. */
import { unquoted } from "../form.ts";
import { reasonIn } from "../format.ts";

export interface StackAttachments {
  readonly files: readonly { readonly path: string; readonly base64: string }[];
  /** One `NAME=value` per line. */
  readonly variables: string;
  readonly directory: string;
}

export const noAttachments: StackAttachments = { files: [], variables: "", directory: "" };

/** As in a `.env` file: a value may be in quotes, and a comment follows a space. */
const variableLine = /^(?:export\s+)?([^=\s]+)\s*=\s*("(?:[^"\\]|\\.)*"|'[^']*'|.*?)(?:\s+#.*)?$/;

/** The fields of a request to the stack routes. Throws if a variable or a path is malformed. */
export function uploadBody({ files, variables, directory }: StackAttachments) {
  const lines = variables.split(/\r?\n/).filter((line) => !/^\s*(?:#|$)/.test(line));
  const pairs = lines.map((line) => {
    const [, name, value = ""] = variableLine.exec(line.trim()) ?? [];
    if (name === undefined) throw new Error(`Variables: expected NAME=value, not "${line}"`);
    return [name, unquoted(value)];
  });
  const twice = files.find(({ path }, at) => files.findIndex((other) => other.path === path) < at);
  if (twice) throw new Error(`Two files have the path ${twice.path}`);
  return {
    files: Object.fromEntries(files.map(({ path, base64 }) => [path, base64])),
    variables: Object.fromEntries(pairs),
    directory: directory.trim(),
  };
}

const base64Of = (file: File) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(/;base64,(.*)$/.exec(String(reader.result))?.[1] ?? "");
    reader.onerror = () => reject(reader.error);
    reader.readAsDataURL(file);
  });

interface AttachmentProps {
  readonly value: StackAttachments;
  readonly change: (value: StackAttachments) => void;
  readonly fail: (reason: string) => void;
}

export function AttachmentFields({ value, change, fail }: AttachmentProps) {
  const { files, variables, directory } = value;
  const add = async (input: HTMLInputElement) => {
    const chosen = [...(input.files ?? [])];
    const added = await Promise.all(chosen.map(async (file) => ({ path: file.name, base64: await base64Of(file) })));
    input.value = "";
    change({ ...value, files: [...files, ...added] });
  };
  return (
    <details class="attachments" open={files.length > 0 || variables !== "" || directory !== "" || undefined}>
      <summary>Variables, configs, secrets and other files</summary>
      <div class="field">
        <label for="stack-variables">Variables</label>
        <textarea
          id="stack-variables"
          rows={3}
          spellcheck={false}
          placeholder={'NAME=value # comment\nNAME="a # in quotes is kept"'}
          value={variables}
          onInput={(event) => change({ ...value, variables: event.currentTarget.value })}
        />
      </div>
      <div class="field">
        <label for="stack-files">Files that it refers to</label>
        <input
          id="stack-files"
          type="file"
          multiple
          onChange={(event) => void add(event.currentTarget).catch((reason) => fail(reasonIn(reason)))}
        />
      </div>
      {files.map((file, at) => (
        <div class="attachment" key={at}>
          <input
            aria-label={`Path of file ${at + 1} in the Compose file`}
            value={file.path}
            required
            onInput={({ currentTarget }) =>
              change({
                ...value,
                files: files.map((one) => (one === file ? { ...file, path: currentTarget.value } : one)),
              })
            }
          />
          <button type="button" onClick={() => change({ ...value, files: files.filter((one) => one !== file) })}>
            Remove
          </button>
        </div>
      ))}
      {files.length > 0 && (
        <p class="soft">Give each file the path that the Compose file uses, such as conf/nginx.conf.</p>
      )}
      <div class="field">
        <label for="stack-directory">Directory on the nodes</label>
        <input
          id="stack-directory"
          placeholder="only for relative bind mounts, such as /srv/shop"
          value={directory}
          onInput={(event) => change({ ...value, directory: event.currentTarget.value })}
        />
      </div>
    </details>
  );
}
