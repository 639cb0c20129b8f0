"""client.py load|stored postgres|redis|http|http-close HOST

`load` starts ten numbered requests a second, whether or not earlier ones have finished, and retries none. It prints
"NUMBER EVENT MILLISECONDS" when one is sent, acknowledged or failed. `stored` prints the numbers that the database has.
"""
import itertools
import os
import sys
import threading
import time

INTERVAL = 0.1
TIMEOUT = 2
command, protocol, host = sys.argv[1:]


class Postgres:
    has_table = False

    def __init__(self):
        import psycopg2
        connection = psycopg2.connect(host=host, user="postgres", sslmode="disable", connect_timeout=TIMEOUT,
                                      tcp_user_timeout=TIMEOUT * 1000)
        connection.autocommit = True
        self.cursor = connection.cursor()

    def request(self, number):
        if not Postgres.has_table:
            self.cursor.execute("create table if not exists writes (number int)")
            Postgres.has_table = True
        self.cursor.execute("insert into writes values (%s)", [number])

    def stored(self):
        self.cursor.execute("select number from writes")
        return [number for number, in self.cursor]


class Redis:
    sentinel = None

    def __init__(self):
        import redis
        # Shared, because it remembers which Sentinel responded last.
        Redis.sentinel = Redis.sentinel or redis.Sentinel([(f"{host}-{slot}", 26379) for slot in (1, 2, 3)], socket_timeout=0.5)
        self.master = Redis.sentinel.master_for("main", socket_timeout=TIMEOUT)

    def request(self, number):
        self.master.sadd("writes", number)

    def stored(self):
        return map(int, self.master.smembers("writes"))


class Http:
    def __init__(self):
        import http.client
        self.connection = http.client.HTTPConnection(host, timeout=TIMEOUT)

    def request(self, number):
        self.connection.request("POST", "/", b"%d" % number)
        response = self.connection.getresponse()
        response.read()
        if response.status != 200:
            raise OSError(response.status)


class HttpClose(Http):
    """Resolves the name and connects for each request."""

    def request(self, number):
        super().request(number)
        self.connection.close()


connect = {"postgres": Postgres, "redis": Redis, "http": Http, "http-close": HttpClose}[protocol]
pool = []


def log(number, event, detail=""):
    os.write(1, f"{number} {event} {time.monotonic() * 1000:.0f} {detail}\n".encode())


def request(number):
    try:
        pooled = pool.pop()
    except IndexError:
        pooled = None
    try:
        connection = pooled or connect()
        connection.request(number)
        log(number, "acknowledged")
        if len(pool) < 5:
            pool.append(connection)
    except Exception as error:
        # As connection pools do, assume that the idle connections are broken too.
        if pooled:
            pool.clear()
        log(number, "failed", repr(error))


if command == "stored":
    print(*connect().stored())
else:
    for number in itertools.count():
        log(number, "sent")
        threading.Thread(target=request, args=[number]).start()
        time.sleep(INTERVAL)
