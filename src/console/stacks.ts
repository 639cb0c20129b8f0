/**
 * Routes for stacks, which are identified by their label: export as a Compose file, compare with a file, and deploy it.
 */
import { invalid } from "../base/errors.ts";
import { call, type EngineAddress } from "./client.ts";
import { networkKeys, networkName, readCompose, specFor, writeCompose } from "./compose.ts";
import { STACK_LABEL } from "./compose-mounts.ts";
import { recordAudit } from "./audit.ts";
import { type ConsoleRoute, json, route } from "./routes.ts";

interface Service {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: { readonly Name: string };
}

interface Network {
  readonly Id: string;
  readonly Name: string;
  readonly Scope: string;
}

const filters = (label: string) => encodeURIComponent(JSON.stringify({ label: [label] }));

export function stackRoutes(target: EngineAddress): ConsoleRoute[] {
  async function loadStack(name: string) {
    const [services, networks] = await Promise.all([
      call(target, { path: `/services?filters=${filters(`${STACK_LABEL}=${name}`)}` }) as Promise<Service[]>,
      call(target, { path: "/networks" }) as Promise<Network[]>,
    ]);
    const swarm = networks.filter(({ Scope }) => Scope === "swarm");
    return { services, stack: { name, networks: new Map(swarm.map(({ Id, Name }) => [Name, Id])) } };
  }

  async function compared(name: string, body: unknown) {
    const text = typeof body === "object" && body !== null && "file" in body ? body.file : undefined;
    if (typeof text !== "string") throw invalid("expected a Compose file");
    if (!/^[A-Za-z0-9][\w.-]*$/.test(name)) throw invalid(`invalid stack name: ${name}`);
    const file = readCompose(text);
    if ((file.name ?? name) !== name) throw invalid(`name: the file is for the stack ${file.name}, not ${name}`);
    const { services, stack } = await loadStack(name);
    const deployment = { ...stack, file };
    const desired = [...file.services.keys()].map((key) => {
      const found = services.find(({ Spec }) => Spec.Name === `${name}_${key}`);
      return { key, name: `${name}_${key}`, found, after: specFor(key, found?.Spec, deployment) };
    });
    const own = [...file.networks].flatMap(([key, { external }]) => (external ? [] : [key]));
    const used = [...own, ...[...file.services.values()].flatMap(networkKeys)];
    const networks = new Set(used.map((key) => networkName(key, deployment)));
    const names = new Set(desired.map((one) => one.name));
    return {
      wanted: desired,
      networks: [...networks].filter((network) => !stack.networks.has(network)),
      others: services.map(({ Spec }) => Spec.Name).filter((one) => !names.has(one)),
    };
  }

  const isSame = ({ after, found }: { readonly after: unknown; readonly found: Service | undefined }) =>
    JSON.stringify(found?.Spec) === JSON.stringify(after);

  return [
    route("own", "GET", "/api/stacks/:name/compose", async ({ params: { name = "" } }) => {
      const { services, stack } = await loadStack(name);
      return json({
        file: writeCompose(
          services.map(({ Spec }) => Spec).sort((a, b) => (a.Name < b.Name ? -1 : 1)),
          stack,
        ),
      });
    }),
    route("own", "POST", "/api/stacks/:name/compare", async ({ body, params: { name = "" } }) => {
      const { networks, others, wanted: desired } = await compared(name, body);
      const services = await Promise.all(
        desired.map(async (one) => {
          const { after, found } = one;
          // The managers cannot plan an update that uses a network which does not exist yet.
          const isPlanned = found && !isSame(one) && networks.length === 0;
          const path = `/skein/v1/services/${found?.ID}/plan?version=${found?.Version.Index}`;
          const plan = isPlanned ? await call(target, { method: "POST", path, body: after }) : undefined;
          return { name: one.name, before: found?.Spec, after, plan };
        }),
      );
      return json({ services, networks, others });
    }),
    route("own", "POST", "/api/stacks/:name/deploy", async ({ body, params: { name = "" }, user }) => {
      const { networks, wanted: desired } = await compared(name, body);
      for (const network of networks) {
        const options = { Name: network, Driver: "overlay", Labels: { [STACK_LABEL]: name } };
        await call(target, { method: "POST", path: "/networks/create", body: options });
      }
      // Recompute the specs now that the new networks have IDs.
      const { wanted: ready } = networks.length > 0 ? await compared(name, body) : { wanted: desired };
      for (const one of ready) {
        const { after, found } = one;
        if (!found) await call(target, { method: "POST", path: "/services/create", body: after });
        else if (!isSame(one)) {
          const path = `/services/${found.ID}/update?version=${found.Version.Index}`;
          await call(target, { method: "POST", path, body: after });
        }
      }
      const change = ready.filter((one) => !isSame(one)).map((one) => one.name);
      await recordAudit(target, user, { type: "stack", action: "deploy", id: name, name, change: change.join(", ") });
      return json({});
    }),
  ];
}
