import assert from "node:assert/strict";
import { test } from "node:test";
import { databaseOfImage, databaseOfProcess } from "../../../src/base/databases.ts";

test("an image is a database's by the end of its repository", () => {
  const cases = {
    postgres: "PostgreSQL",
    [`postgres:18-alpine@sha256:${"a".repeat(64)}`]: "PostgreSQL",
    "pgvector/pgvector:pg17": "PostgreSQL",
    "registry.example:5000/mirror/bitnami/postgresql": "PostgreSQL",
    "mcr.microsoft.com/mssql/server:2022-latest": "SQL Server",
    "quay.io/minio/minio": "MinIO",
    "minio/mc": undefined,
    "example/server": undefined,
    "postgres/app": undefined,
    "prometheuscommunity/postgres-exporter": undefined,
    "bitnami/redis-sentinel": undefined,
    "edoburu/pgbouncer": undefined,
    "mongo-express": undefined,
    "app:postgres": undefined,
    "Not A Name": undefined,
    "": undefined,
  };
  for (const [image, name] of Object.entries(cases)) assert.equal(databaseOfImage(image)?.name, name, image);
});

test("a process is a server by its name as the kernel shortens it, and by its arguments", () => {
  const cases: [string, string[], string | undefined][] = [
    ["postgres", ["postgres", "-c", "fsync=on"], "PostgreSQL"],
    ["postgres", ["postgres", "--version"], undefined],
    ["postgres_export", ["postgres_exporter"], undefined],
    ["psql", ["psql", "-U", "postgres"], undefined],
    ["pgbouncer", ["pgbouncer"], undefined],
    ["mysqld", ["mysqld", "--verbose", "--help"], undefined],
    ["mysqld_exporter", ["mysqld_exporter"], undefined],
    ["mongos", ["mongos"], undefined],
    ["redis-server", ["redis-server *:6379"], "Redis"],
    ["redis-server", ["redis-server", "/etc/sentinel.conf", "--sentinel"], undefined],
    ["redis-server", ["redis-server *:26379 [sentinel]"], undefined],
    ["redis-sentinel", ["redis-sentinel"], undefined],
    ["etcd", ["etcd", "grpc-proxy", "start"], undefined],
    ["clickhouse-serv", ["/usr/bin/clickhouse-server"], "ClickHouse"],
    ["clickhouse", ["clickhouse", "client"], undefined],
    ["cockroach", ["cockroach", "sql"], undefined],
    ["java", ["java", "-m", "org.elasticsearch.server/org.elasticsearch.bootstrap.Elasticsearch"], "Elasticsearch"],
    ["java", ["java", "kafka.Kafka", "server.properties"], "Kafka"],
    ["java", ["java", "-jar", "kafka-ui.jar"], undefined],
    ["beam.smp", ["beam.smp", "--", "-s", "rabbit", "boot"], "RabbitMQ"],
    ["beam.smp", ["beam.smp", "--", "-s", "elixir", "start_cli"], undefined],
    ["sh", ["sh", "-c", "postgres"], undefined],
  ];
  for (const [name, args, server] of cases) assert.equal(databaseOfProcess(name, args)?.name, server, args.join(" "));
});

test("only Redis and its like can be caches", () => {
  const caches = ["redis", "valkey/valkey", "postgres", "etcd"].filter((image) => databaseOfImage(image)?.isCache);
  assert.deepEqual(caches, ["redis", "valkey/valkey"]);
});
