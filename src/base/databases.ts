/** The known database servers, whose files must have one writer. Nodes recognize them by their processes, managers by their images. */
import { isImageReference, splitDomain, splitReference } from "./image-reference.ts";

export interface DatabaseServer {
  readonly name: string;
  /** Whether it holds nothing of value if it mounts no writable directory. */
  readonly isCache: boolean;
}

interface Row {
  readonly name: string;
  readonly isCache?: true;
  /** The names of its executables. */
  readonly programs: readonly string[];
  /** If the executable also runs other programs: one argument of the server matches this. */
  readonly argument?: RegExp;
  /** An argument with which the executable keeps no data, such as that of a proxy. */
  readonly unless?: RegExp;
  /** How the repositories of its usual images end, in whole components. */
  readonly images: readonly string[];
}

/** Redis and its forks replace their arguments with a title, such as "redis-server *:26379 [sentinel]". */
const sentinel = /^--sentinel$|\[sentinel\]/;

// biome-ignore format: one server in a few lines
const rows: readonly Row[] = [
  { name: "PostgreSQL", programs: ["postgres", "postmaster"],
    images: ["postgres", "postgresql", "postgresql-repmgr", "postgis", "pgvector", "pgvecto-rs", "vchord-postgres", "timescaledb",
      "timescaledb-ha", "pgautoupgrade", "paradedb", "citus", "pgrouting"] },
  { name: "MySQL", programs: ["mysqld"], images: ["mysql", "mysql-server", "percona", "percona-server", "percona-xtradb-cluster"] },
  { name: "MariaDB", programs: ["mariadbd"], images: ["mariadb", "mariadb-galera", "mariadb-aria", "alpine-mariadb"] },
  { name: "SQL Server", programs: ["sqlservr"], images: ["mssql/server", "azure-sql-edge"] },
  { name: "CockroachDB", programs: ["cockroach"], argument: /^start(-single-node)?$/, images: ["cockroach"] },
  { name: "MongoDB", programs: ["mongod"],
    images: ["mongo", "mongodb", "mongodb-community-server", "mongodb-enterprise-server", "percona-server-mongodb"] },
  { name: "CouchDB", programs: ["beam.smp"], argument: /^couchdb(@|$)|\/releases\/[^/]+\/couchdb$/, images: ["couchdb"] },
  { name: "ArangoDB", programs: ["arangod"], images: ["arangodb"] },
  { name: "RethinkDB", programs: ["rethinkdb"], unless: /^(proxy|dump|restore|export|import)$/, images: ["rethinkdb"] },
  { name: "Neo4j", programs: ["java"], argument: /^(org|com)\.neo4j\.server\.(enterprise\.)?(\w+EntryPoint|Neo4j(Community|Enterprise))$/,
    images: ["neo4j"] },
  { name: "Cassandra", programs: ["java"], argument: /^org\.apache\.cassandra\.service\.CassandraDaemon$/, images: ["cassandra"] },
  { name: "ScyllaDB", programs: ["scylla"], images: ["scylla"] },
  { name: "Redis", isCache: true, programs: ["redis-server"], unless: sentinel,
    images: ["redis", "redis-stack", "redis-stack-server", "redis-cluster"] },
  { name: "Valkey", isCache: true, programs: ["valkey-server"], unless: sentinel, images: ["valkey", "valkey-bundle", "valkey-cluster"] },
  { name: "KeyDB", isCache: true, programs: ["keydb-server"], unless: sentinel, images: ["keydb"] },
  { name: "Dragonfly", isCache: true, programs: ["dragonfly"], images: ["dragonflydb/dragonfly"] },
  { name: "etcd", programs: ["etcd"], unless: /^(gateway|grpc-proxy)$/, images: ["etcd"] },
  { name: "ZooKeeper", programs: ["java"], argument: /^org\.apache\.zookeeper\.server\.(quorum\.QuorumPeerMain|ZooKeeperServerMain)$/,
    images: ["zookeeper", "cp-zookeeper"] },
  { name: "MinIO", programs: ["minio"], argument: /^server$/, images: ["minio"] },
  { name: "ClickHouse", programs: ["clickhouse-server"], images: ["clickhouse", "clickhouse-server"] },
  { name: "ClickHouse", programs: ["clickhouse"], argument: /^(--)?server$/, images: [] },
  { name: "InfluxDB", programs: ["influxd"], unless: /^(backup|restore|inspect|config|print-config)$/, images: ["influxdb"] },
  { name: "InfluxDB", programs: ["influxdb3"], argument: /^serve$/, images: [] },
  { name: "Prometheus", programs: ["prometheus"], unless: /^--agent$|^--enable-feature=(.*,)?agent(,|$)/, images: ["prometheus"] },
  { name: "VictoriaMetrics", programs: ["victoria-metrics", "vmstorage", "vmstorage-prod"], images: ["victoria-metrics", "vmstorage"] },
  { name: "Elasticsearch", programs: ["java"], argument: /(^|\/)org\.elasticsearch\.bootstrap\.Elasticsearch$/, images: ["elasticsearch"] },
  { name: "OpenSearch", programs: ["java"], argument: /^org\.opensearch\.bootstrap\.OpenSearch$/, images: ["opensearch"] },
  { name: "Solr", programs: ["java"], argument: /^-Dsolr\.solr\.home=/, images: ["solr"] },
  { name: "Meilisearch", programs: ["meilisearch"], images: ["meilisearch"] },
  { name: "Typesense", programs: ["typesense-server"], images: ["typesense"] },
  { name: "Qdrant", programs: ["qdrant"], images: ["qdrant"] },
  { name: "Weaviate", programs: ["weaviate"], images: ["weaviate"] },
  { name: "Kafka", programs: ["java"], argument: /^kafka\.Kafka$/, images: ["kafka", "cp-kafka"] },
  { name: "RabbitMQ", programs: ["beam.smp"], argument: /^rabbit$/, images: ["rabbitmq"] },
];

/** The kernel keeps this many characters of a process's name. */
const NAME_LENGTH = 15;
/** Entrypoints and health checks run a server's executable for its version or defaults. */
const printsAndExits = /^(--version|--help)$/;

const servers = rows.map((row) => ({
  ...row,
  processNames: row.programs.map((program) => program.slice(0, NAME_LENGTH)),
  server: { name: row.name, isCache: row.isCache ?? false } satisfies DatabaseServer,
}));

/** The server that an image's name suggests, whatever its registry, owner and tag. */
export function databaseOfImage(image: string): DatabaseServer | undefined {
  if (!isImageReference(image)) return undefined;
  const path = `/${splitDomain(splitReference(image).repository).path}`;
  return servers.find(({ images }) => images.some((ending) => path.endsWith(`/${ending}`)))?.server;
}

/** `name` is that of /proc/PID/comm, or of the executable. `args` is the whole command line. */
export function databaseOfProcess(name: string, args: readonly string[]): DatabaseServer | undefined {
  const has = (pattern: RegExp) => args.some((arg) => pattern.test(arg));
  const found = servers.find(
    ({ processNames, argument, unless }) =>
      processNames.includes(name.slice(0, NAME_LENGTH)) && (!argument || has(argument)) && !(unless && has(unless)),
  );
  return found && !has(printsAndExits) ? found.server : undefined;
}

/** Whether a process of this name is a server with some arguments. */
export const mayBeDatabase = (name: string): boolean => servers.some(({ processNames }) => processNames.includes(name));
