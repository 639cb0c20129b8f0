/** Applies a stack's deploy or rollback, which may have to wait for its turn or be planned again. */
import { useEffect, useRef, useState } from "preact/hooks";
import { holderText } from "../src/base/stacks/types.ts";
import type { ApplyOutcome } from "../src/console-server/types.ts";
import { apiRequest } from "./api.ts";

const RETRY_MS = 2_000;

/** `apply` resolves with the engine's warnings once the change is made. If the stack has changed, it passes on the new preview and rejects. */
export function useStackChange<Preview>(stack: string, action: string, show: (preview: Preview) => void) {
  const [waiting, setWaiting] = useState("");
  const timer = useRef<ReturnType<typeof setTimeout> | undefined>(undefined);
  const isClosed = useRef(false);
  useEffect(
    () => () => {
      isClosed.current = true;
      clearTimeout(timer.current);
    },
    [],
  );
  const send = async (body: object): Promise<readonly string[]> => {
    const path = `/api/stacks/${encodeURIComponent(stack)}/${action}`;
    const { holder, preview, warnings = [] } = await apiRequest<ApplyOutcome<Preview>>(path, body);
    if (preview) {
      show(preview);
      throw new Error("The stack has changed since the preview, so nothing was applied. Review the new preview.");
    }
    if (!holder) return warnings;
    setWaiting(`${holderText(holder, stack)}. Waiting for that to end …`);
    await new Promise((resolve) => {
      if (!isClosed.current) timer.current = setTimeout(resolve, RETRY_MS);
    });
    return await send(body);
  };
  return { waiting, apply: (body: object) => send(body).finally(() => setWaiting("")) };
}
