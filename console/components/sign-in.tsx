/** The sign-in page of the team console. */
import { useState } from "preact/hooks";
import { type LoginMethods, signIn } from "../session.ts";
import { reasonIn } from "../format.ts";
import { Failure } from "./common.tsx";

export function SignIn({
  door,
  done,
}: {
  readonly door: Extract<LoginMethods, { by: "team" }>;
  readonly done: () => void;
}) {
  const [error, setError] = useState(door.why ?? "");
  const [busy, setBusy] = useState(false);
  return (
    <main class="stop door">
      <img src="/icon.svg" alt="" />
      <h1>Sign in to Skein</h1>
      <Failure text={error} />
      {door.provider && (
        <a class="button main" href="/sign-in" target="_self">
          Continue with {door.provider}
        </a>
      )}
      {door.provider && door.hasPasswords && <p class="soft or">or with a local account</p>}
      {door.hasPasswords && (
        <form
          onSubmit={(event) => {
            event.preventDefault();
            const given = new FormData(event.currentTarget);
            setBusy(true);
            setError("");
            signIn(String(given.get("name")), String(given.get("password")))
              .then(done, (reason) => setError(reasonIn(reason)))
              .finally(() => setBusy(false));
          }}
        >
          <div class="field">
            <label for="name">Name</label>
            <input id="name" name="name" autocomplete="username" required />
          </div>
          <div class="field">
            <label for="password">Password</label>
            <input id="password" name="password" type="password" autocomplete="current-password" required />
          </div>
          <button type="submit" class={door.provider ? "" : "main"} disabled={busy}>
            {busy ? "Signing in …" : "Sign in"}
          </button>
        </form>
      )}
    </main>
  );
}
