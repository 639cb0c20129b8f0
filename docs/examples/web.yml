# A web service on the workers, behind Traefik on port 80 of each manager. Traefik balances over the tasks' own addresses;
# traefik.yml uses virtual IPs and the routing mesh instead.
#
#   docker stack deploy -c web.yml site
version: "3.9"

services:
  traefik:
    image: traefik:v3
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedByDefault=false
      # A task that is replaced serves for at least 2 s more. With the default of 15 s, Traefik would notice too late.
      - --providers.swarm.refreshSeconds=1s
      - --providers.providersThrottleDuration=100ms
    ports:
      - { target: 80, published: 80, mode: host }
    volumes:
      # This is root access to the swarm.
      - /var/run/docker.sock:/var/run/docker.sock
    deploy:
      mode: global
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == manager]

  web:
    image: nginx
    # nginx finishes its requests on this signal.
    stop_signal: SIGQUIT
    healthcheck:
      test: curl -fs http://127.0.0.1/
      interval: 5s
    deploy:
      replicas: 3
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == worker]
      # An old task stops only when its replacement is healthy.
      update_config: { order: start-first, failure_action: rollback }
      labels:
        traefik.enable: "true"
        traefik.http.routers.web.rule: PathPrefix(`/`)
        traefik.http.services.web.loadbalancer.server.port: "80"
