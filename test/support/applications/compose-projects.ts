/**
 * Five projects as people write them for Compose, with PostgreSQL, Redis and nginx. In each, `/?ROW` stores a row, and
 * `/` prints the file `app/version` and the rows. The version "broken" does not start.
 */
import type { ProjectFiles } from "../compose-project.ts";
import { POSTGRES_IMAGE } from "../postgres.ts";

/** Like the official images, these declare a volume for their data. */
export const databaseDockerfiles = {
  "example/postgres": `FROM ${POSTGRES_IMAGE}\nUSER nobody\nVOLUME /data\nSTOPSIGNAL SIGINT`,
  "example/redis": `FROM redis\nVOLUME /data\nCMD ["redis-server", "--protected-mode no", "--dir /data", "--appendonly yes"]`,
};

const SQL = "psql -qAt -U postgres -h";
const CREATE = "create table if not exists notes (note text)";
const insertRow = (row: string) => `${SQL} db -c "insert into notes values ('${row}')"`;
const SELECT = `${SQL} db -c 'select note from notes order by 1'`;

const healthcheck = (test: string) => ({ test, interval: "2s", start_period: "2m", start_interval: "1s" });
const postgres = { image: "example/postgres", healthcheck: healthcheck(`${SQL} 127.0.0.1 -c 'select 1'`) };
const app = { build: "app", init: true };
const healthy = { condition: "service_healthy" };

const appFiles = (base: string, write: string, read: string): ProjectFiles => ({
  "app/Dockerfile": `FROM ${base}
COPY --chmod=755 index.cgi /www/cgi-bin/
COPY version /www/
CMD if grep broken /www/version; then exit 3; fi; exec httpd -f -h /www`,
  "app/version": "first\n",
  "app/index.cgi": `#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n'
if [ -n "$QUERY_STRING" ]; then ${write}; else cat /www/version; ${read}; fi`,
});

const nginxConf = (servers: string) => `daemon off; user root; pid /run/nginx.pid; events {}
http { access_log off; upstream app { ${servers} } server { listen 80; location / { proxy_pass http://app; } } }`;

export const composeProjects: Readonly<Record<string, (port: number) => ProjectFiles>> = {
  // A database in an anonymous volume, a tool that finds it by its container's name, and awkward values.
  admin: (port) => ({
    ".env": `PORT=${port}\nPASSWORD='a$b $$ "c" {{.Node.ID}} #d'\n`,
    "app.env": 'QUOTED="two\\nlines" # a comment\n',
    "compose.yaml": {
      services: {
        postgres: { image: "example/postgres", container_name: "db", restart: "always", shm_size: "96m" },
        tool: { ...app, ports: ["$PORT:80"], env_file: "app.env", environment: ["PASSWORD", "DOCKER_HOST="] },
      },
    },
    ...appFiles(
      POSTGRES_IMAGE,
      `${SQL} db -c '${CREATE}'; ${insertRow("$QUERY_STRING")}`,
      `echo "$PASSWORD|$QUOTED|$DOCKER_HOST"; ${SELECT}`,
    ),
  }),
  // A built proxy that exits until it can resolve its two servers.
  counter: (port) => ({
    "compose.yaml": {
      services: {
        redis: { image: "example/redis", restart: "unless-stopped" },
        web1: { ...app, restart: "on-failure", hostname: "web1" },
        web2: { ...app, restart: "on-failure", hostname: "web2" },
        nginx: { build: "nginx", ports: [`${port}:80`], depends_on: ["web1", "web2"] },
      },
    },
    "nginx/Dockerfile": "FROM nginx\nCOPY nginx.conf /etc/nginx/",
    "nginx/nginx.conf": nginxConf("server web1; server web2;"),
    ...appFiles("redis", 'redis-cli -h redis rpush notes "$QUERY_STRING"', "redis-cli -h redis lrange notes 0 -1"),
  }),
  // Three tiers with a mounted configuration, a secret and a health condition.
  blog: (port) => ({
    "compose.yaml": {
      services: {
        db: { ...postgres, restart: "always", volumes: ["data:/data"], expose: [5432] },
        backend: { ...app, restart: "always", secrets: ["password"], depends_on: { db: healthy } },
        proxy: {
          image: "nginx",
          volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"],
          ports: [`${port}:80`],
          depends_on: ["backend"],
        },
      },
      volumes: { data: {} },
      secrets: { password: { file: "password.txt" } },
    },
    "password.txt": "swordfish\n",
    "nginx.conf": nginxConf("server backend;"),
    ...appFiles(
      POSTGRES_IMAGE,
      `${SQL} db -c '${CREATE}'; ${insertRow("$QUERY_STRING")}`,
      `cat /run/secrets/password; ${SELECT}`,
    ),
  }),
  // A queue and its worker, a mounted directory, a seed that must not loop, and a disabled profile.
  votes: (port) => ({
    "compose.yaml": {
      services: {
        db: { ...postgres, volumes: ["data:/data"], networks: ["back"] },
        redis: { image: "example/redis", healthcheck: healthcheck("redis-cli ping"), networks: ["back"] },
        vote: { ...app, ports: [`${port}:80`], networks: ["front", "back"], depends_on: { redis: healthy } },
        worker: {
          image: POSTGRES_IMAGE,
          init: true,
          command: "sh /scripts/work.sh",
          volumes: ["./scripts:/scripts"],
          networks: ["back"],
          depends_on: { db: healthy, redis: healthy },
        },
        seed: {
          image: POSTGRES_IMAGE,
          command: `${SQL} db -c '${CREATE}'`,
          networks: ["back"],
          depends_on: { db: healthy },
        },
        debug: { image: "missing", profiles: ["debug"], privileged: true },
      },
      networks: { front: {}, back: { driver: "bridge", internal: true } },
      volumes: { data: {} },
    },
    "scripts/work.sh": `while sleep 1; do
  row=$(echo LPOP queue | nc redis 6379 | grep -o 'row[0-9]*') && until ${insertRow("$row")}; do sleep 1; done
done`,
    ...appFiles(POSTGRES_IMAGE, 'echo RPUSH queue "$QUERY_STRING" | nc redis 6379', SELECT),
  }),
  // A migration from the application's image, an override file, and a restricted container.
  api: (port) => ({
    ".env": "TAG=dev\nCOMPOSE_FILE=compose.yaml:compose.override.yaml\n",
    "compose.yaml": {
      services: {
        db: { ...postgres, volumes: ["data:/data"] },
        migrate: {
          image: "api:$TAG",
          pull_policy: "never",
          command: `${SQL} db -c '${CREATE}'`,
          depends_on: { db: healthy },
        },
        backend: {
          ...app,
          build: { context: "app", tags: ["api:extra"] },
          image: "api:$TAG",
          healthcheck: healthcheck("wget -qO- 127.0.0.1/version"),
          depends_on: { migrate: { condition: "service_completed_successfully" } },
          entrypoint: [],
          command: ["sh", "-c", "if grep broken /www/version; then exit 3; fi; exec httpd -f -h /www"],
          read_only: true,
          security_opt: ["no-new-privileges:true"],
          group_add: [44],
          tmpfs: ["/scratch:size=1m,mode=750,uid=7,exec"],
          shm_size: "8m",
          mem_limit: "64m",
          cpus: 0.7,
          ulimits: { core: 0 },
        },
      },
      volumes: { data: {} },
    },
    "compose.override.yaml": { services: { backend: { ports: [`127.0.0.1:${port}:80`] } } },
    ...appFiles(
      POSTGRES_IMAGE,
      insertRow("$QUERY_STRING"),
      `grep NoNewPrivs /proc/self/status; id -G; ulimit -Hc; grep /scratch /proc/mounts; stat -fc %b /dev/shm; ${SELECT}`,
    ),
  }),
};
