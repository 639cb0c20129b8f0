/** The route that returns the command to join the swarm. A token admits any host, so each disclosure is audited. */
import { invalid } from "../base/errors.ts";
import { anything, bool, int, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const requestShape = struct({ role: str, rotate: bool });
const swarmShape = struct({
  ID: str,
  Version: struct({ Index: int }),
  Spec: anything,
  JoinTokens: struct({ Worker: str, Manager: str }),
});
const infoShape = struct({ Swarm: struct({ NodeID: str }) });
const nodeShape = struct({ ManagerStatus: struct({ Addr: str }) });

export function joinRoutes(target: EngineAddress): ConsoleRoute[] {
  const inspectSwarm = async () => swarmShape(await call(target, { path: "/swarm" }), "");
  return [
    consoleRoute("admin", "POST", "/api/swarm/join-command", async ({ body, user }) => {
      const { role, rotate } = requestShape(body, "");
      if (role !== "worker" && role !== "manager") throw invalid("role: expected worker or manager");
      const key = role === "worker" ? "Worker" : "Manager";
      let swarm = await inspectSwarm();
      const entry = { type: "swarm", id: swarm.ID, name: `${role} join token` };
      if (rotate) {
        const path = `/swarm/update?version=${swarm.Version.Index}&rotate${key}Token=true`;
        await call(target, { method: "POST", path, body: swarm.Spec });
        await recordAudit(target, user, { ...entry, action: "rotate" });
        swarm = await inspectSwarm();
      }
      const { NodeID } = infoShape(await call(target, { path: "/info" }), "").Swarm;
      const { Addr } = nodeShape(await call(target, { path: `/nodes/${NodeID}` }), "").ManagerStatus;
      await recordAudit(target, user, { ...entry, action: "show" });
      return pageJson({ command: `docker swarm join --token ${swarm.JoinTokens[key]} ${Addr}` });
    }),
  ];
}
