/** Units that depend on Docker in the ways that hosts commonly use. Each runs one container, which has the unit's name. */
import assert from "node:assert/strict";
import type { Machine } from "./machine.ts";
import { eventually } from "./wait.ts";

const options = "--stop-timeout 0 --network none -v %N:/data --name %N box:1 sh -c 'echo >>/data/starts; sleep 1d'";
/** Like a Compose unit, it removes its container when it stops. */
const detached = `Type=oneshot\nRemainAfterExit=yes\nExecStart=docker run -d ${options}\nExecStop=docker rm -f %N`;
const foreground = `Restart=always\nExecStart=docker run ${options}\nExecStop=docker rm -f %N`;

const unit = (dependency: string, on: string, wantedBy = "multi-user.target", service = detached) =>
  `[Unit]\n${dependency}=${on}\nAfter=${on}\n[Service]\n${service}\n[Install]\nWantedBy=${wantedBy}`;

const units = {
  bound: unit("BindsTo", "docker.service", "docker.service"),
  foreground: unit("Wants", "docker.service", "multi-user.target", foreground),
  indirect: unit("Requires", "requires.service"),
  part: unit("PartOf", "docker.service"),
  requires: unit("Requires", "docker.service"),
  socket: unit("Requires", "docker.socket"),
};
export const dependentUnits = Object.keys(units).join(" ");

/** Starts them, and adds the unit `idle`, which must never run. */
export async function addDependentUnits(machine: Machine): Promise<void> {
  for (const [name, text] of Object.entries({ ...units, idle: units.requires }))
    await machine.run(`cat >/etc/systemd/system/${name}.service <<'END'\n${text}\nEND`);
  await machine.run(`systemctl enable --now ${dependentUnits}`);
  await assertDependentsRun(machine);
}

export async function assertDependentsRun(machine: Machine): Promise<void> {
  const names = Object.keys(units);
  const states = (await machine.attempt(`systemctl is-active ${dependentUnits} idle`)).stdout.trim().split("\n");
  assert.deepEqual(states, [...names.map(() => "active"), "inactive"]);
  await eventually("the units' containers run", async () => {
    const running = (await machine.run("docker ps --format '{{.Names}}'")).split("\n");
    return names.every((name) => running.includes(name));
  });
}
