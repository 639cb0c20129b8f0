/** The actions on a service. Each asks for confirmation before it is applied. */
import { useState } from "preact/hooks";
import type { ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { apiRequest } from "../api.ts";
import { reasonIn } from "../format.ts";
import { navigate } from "../router.ts";
import { useTopic } from "../subscriptions.ts";
import { usePermission } from "../capabilities.ts";
import { Change, Scale, type RequestedChange } from "./change.tsx";
import { Failure } from "./common.tsx";
import { EditService } from "./service-form.tsx";
import { JobButton } from "./job.tsx";

export function ServiceButtons({ service }: { readonly service: ServiceRow }) {
  const [reads, operates, isAdmin] = [usePermission("logs"), usePermission("operate"), usePermission("admin")];
  const [request, setRequest] = useState<RequestedChange>();
  const [spec, setSpec] = useState<unknown>();
  const { id, name, ports, stack, wanted } = service;
  const others = [...useTopic("services").rows.values()].filter((other) => other.id !== id);
  const isLastOfStack = stack !== "" && others.every((other) => other.stack !== stack);
  const [error, setError] = useState("");
  const edit = () => {
    setError("");
    apiRequest<{ Spec?: unknown }>(`/api/services/${id}`).then(
      ({ Spec }) => setSpec(Spec),
      (reason) => setError(`Failed to load the service: ${reasonIn(reason)}`),
    );
  };
  const mayStart = isAdmin || !service.isIdleJob;
  const base = { kind: "services", id } as const;
  const published = ports.filter((port) => port.published > 0).map((port) => port.published);
  return (
    <span class="buttons push">
      {operates && service.mode === "replicated" && <Scale name={name} id={id} wanted={wanted} change={setRequest} />}
      {reads && (
        <a class="button" href={`/logs?${new URLSearchParams({ service: name })}`}>
          Logs
        </a>
      )}
      {isAdmin && (
        <button type="button" onClick={edit}>
          Edit …
        </button>
      )}
      {operates && (
        <>
          {service.canRollBack && mayStart && (
            <button
              type="button"
              onClick={() =>
                setRequest({
                  ...base,
                  act: "rollback",
                  title: `Roll ${name} back to its previous version`,
                  command: `docker service rollback ${name}`,
                })
              }
            >
              Roll back …
            </button>
          )}
          {service.job ? (
            (mayStart || service.job.active) && <JobButton service={service} />
          ) : (
            <button
              type="button"
              onClick={() =>
                setRequest({
                  ...base,
                  act: "force",
                  title: `Replace every task of ${name}`,
                  command: `docker service update --force ${name}`,
                })
              }
            >
              Restart …
            </button>
          )}
        </>
      )}
      {isAdmin && (
        <button
          type="button"
          onClick={() =>
            setRequest({
              ...base,
              act: "remove",
              title: `Remove ${name}`,
              command: `docker service rm ${name}`,
              loses: [
                wanted === 0 ? "It has no tasks." : `Its ${wanted === 1 ? "task" : `${wanted} tasks`} will be stopped.`,
                ...(published.length > 0 ? [`Port ${published.join(", ")} will no longer be published.`] : []),
                ...(isLastOfStack
                  ? [`It is the last service of ${stack}, whose history of releases is deleted too.`]
                  : []),
              ],
              ...(published.length > 0 && { confirm: name }),
              done: () => navigate("/services"),
            })
          }
        >
          Remove …
        </button>
      )}
      {spec !== undefined && <EditService id={id} name={name} spec={spec} close={() => setSpec(undefined)} />}
      <Failure text={error} />
      {request && <Change key={request.title} wish={request} close={() => setRequest(undefined)} />}
    </span>
  );
}
