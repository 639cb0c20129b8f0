/** The examples in `--help` and in the command reference. Every command must have at least one. */
import type { Command } from "commander";

export const examples: Readonly<Record<string, readonly string[]>> = {
  skein: ["sudo skein start", "skein status", "skein console --host ssh://admin@manager-1"],
  "skein start": ["sudo skein start", "sudo skein start --name demo --subnet 10.99.0.0/24 --hosts 5"],
  "skein lab": ["sudo skein lab up", "sudo skein lab ssh worker-1", "sudo skein lab down"],
  "skein lab up": [
    "sudo skein lab up --hosts 5 --managers 3",
    "sudo skein lab up --name mixed --subnet 10.99.0.0/24 --engine worker-1=dockerd",
  ],
  "skein lab down": ["sudo skein lab down --name mixed"],
  "skein lab ls": ["skein lab ls --json"],
  "skein lab env": ['eval "$(skein lab env worker-1)"'],
  "skein lab ssh": ["sudo skein lab ssh worker-1"],
  "skein lab exec": ["sudo skein lab exec worker-1 -- ip addr"],
  "skein lab unplug": ["sudo skein lab unplug worker-1"],
  "skein lab plug": ["sudo skein lab plug worker-1"],
  "skein lab kill": ["sudo skein lab kill worker-1"],
  "skein lab pause": ["sudo skein lab pause worker-1"],
  "skein lab resume": ["sudo skein lab resume worker-1"],
  "skein lab slow": ["sudo skein lab slow worker-1 --rate 10", "sudo skein lab slow worker-1 --delay 50 --loss 2"],
  "skein lab images": ["sudo skein lab images --from packages"],
  "skein lab restart": ["sudo skein lab restart worker-1"],
  "skein lab clock": ["sudo skein lab clock worker-1 +1h", "sudo skein lab clock worker-1 -- -90s"],
  "skein console": [
    "skein console --change",
    "skein console --listen 127.0.0.1:8443 --address https://console.example.org --users users.yaml",
  ],
  "skein console password": ["skein console password"],
  "skein status": ["skein status", "skein status --host ssh://admin@manager-1", "skein status --context prod"],
  "skein show": ["skein show", "skein show --host unix:///run/skein/lab/worker-1/docker.sock"],
  "skein show networks": ["skein show networks"],
  "skein show network": ["skein show network ingress"],
  "skein show gossip": ["skein show gossip --json"],
  "skein show services": ["skein show services"],
  "skein show service": ["skein show service web"],
  "skein show ports": ["skein show ports"],
  "skein show port": ["skein show port 8080", "skein show port 53/udp"],
  "skein trace": [
    "skein trace web db:5432",
    "skein trace web.2 dns:53/udp",
    "skein trace box 10.0.1.5",
    "skein trace outside worker-1:8080",
  ],
  "skein doctor": ["skein doctor", "skein doctor --json", "skein doctor --bundle support.tar.gz"],
  "skein watch": ["skein watch services tasks:web"],
  "skein flows": ["skein flows", "skein flows shop_db --refused --since 1h", "skein flows --follow --json"],
  "skein policy": ["skein policy check shop_api shop_db:5432"],
  "skein policy check": [
    "skein policy check shop_api shop_db:5432",
    "skein policy check --expect refused shop/db api.example.com:443",
    "skein policy check container:backup dns:53/udp",
  ],
  "skein policy suggest": ["skein policy suggest shop -c stack.yml", "skein policy suggest shop --since 48h --audit"],
  "skein service": ["skein service move db.1 worker-2", "skein service release db.1"],
  "skein service move": [
    "skein service move db worker-2",
    "skein service move --dry-run db.1 worker-2",
    "skein service move --max-downtime 30s db.1 worker-2",
    "skein service move --cancel db.1",
  ],
  "skein service release": ["skein service release db.1", "skein service release --hold db.1"],
  "skein node": ["skein node drain worker-1"],
  "skein node drain": [
    "skein node drain worker-1",
    "skein node drain --dry-run worker-1",
    "skein node drain --deadline 30m worker-1",
    "skein node drain --move-volumes worker-1",
  ],
  "skein old-copy": ["skein old-copy ls", "skein old-copy rm 7k2m9xq4vb1c"],
  "skein old-copy ls": ["skein old-copy ls", "skein old-copy ls --json"],
  "skein old-copy rm": ["skein old-copy rm 7k2m9xq4vb1c"],
  "skein rebalance": ["skein rebalance --dry-run", "skein rebalance"],
  "skein swarm": ["sudo skein swarm backup --online swarm.tar", "sudo skein swarm restore swarm.tar"],
  "skein swarm backup": ["sudo skein swarm backup --online swarm.tar"],
  "skein swarm restore": ["sudo skein swarm restore swarm.tar"],
  "skein takeover": ["sudo skein takeover check", "sudo skein takeover run"],
  "skein takeover check": ["sudo skein takeover check --json"],
  "skein takeover prepare": ["sudo skein takeover prepare"],
  "skein takeover run": [
    "sudo skein takeover run",
    "sudo skein takeover run -- --data-root /var/lib/skein --config-file /etc/skein/skeind.json",
  ],
  "skein takeover back": ["sudo skein takeover back"],
  "skein takeover finish": ["sudo skein takeover finish"],
  "skein takeover units": ["sudo skein takeover units"],
  "skein version": ["skein version", "skein version --json"],
  "skein completion": ['eval "$(skein completion bash)"'],
  "skein man": ["skein man | man -l -"],
};

/** Appends the examples to the help of `command` and its subcommands. */
export function addExamples(command: Command, path: string): void {
  const lines = examples[path]?.map((line) => `  $ ${line}`);
  if (lines) command.addHelpText("after", `\nExamples:\n${lines.join("\n")}`);
  for (const child of command.commands) addExamples(child, `${path} ${child.name()}`);
}
