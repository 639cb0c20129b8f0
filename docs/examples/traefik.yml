# Two sites behind Traefik, with HTTPS.
#
#   ACME_EMAIL=YOUR-EMAIL docker stack deploy -c traefik.yml site
#
# - If Traefik's node fails, the sites are down until it has started on another manager and ordered new certificates.
# - Access to the manager's socket is root access to the swarm.
# - With `lbswarm`, requests go to the virtual IP, and so follow health checks, `skein.balance` and connection draining.
# - The routing mesh keeps the client's address, so no port needs host mode.
# - Traefik keeps its connections open. Let the server shut down gracefully, or an update cuts a request on one.
version: "3.9"

services:
  traefik:
    image: traefik:v3
    command:
      - --entrypoints.web.address=:80
      - --entrypoints.web.http.redirections.entrypoint.to=websecure
      - --entrypoints.websecure.address=:443
      - --entrypoints.websecure.asDefault=true
      - --entrypoints.websecure.http.tls.certResolver=acme
      - --certificatesResolvers.acme.acme.email=${ACME_EMAIL:?}
      - --certificatesResolvers.acme.acme.caServer=${ACME_DIRECTORY:-https://acme-v02.api.letsencrypt.org/directory}
      - --certificatesResolvers.acme.acme.httpChallenge.entryPoint=web
      - --certificatesResolvers.acme.acme.storage=/certificates/acme.json
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=site_proxy
      - --providers.swarm.refreshSeconds=2s
    ports:
      - "80:80"
      - "443:443"
    networks: [proxy]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - certificates:/certificates
    deploy:
      labels:
        # A pin would keep the sites down with this node. On another one, Traefik orders new certificates.
        skein.placement.stay: "false"
      placement:
        constraints: [node.role == manager]

  shop:
    image: nginx
    networks: [proxy]
    deploy:
      replicas: 2
      labels:
        traefik.enable: "true"
        traefik.http.routers.shop.rule: Host(`shop.example.com`)
        traefik.http.services.shop.loadbalancer.server.port: "80"
        traefik.swarm.lbswarm: "true"

  blog:
    image: nginx
    networks: [proxy]
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.blog.rule: Host(`blog.example.com`)
        traefik.http.services.blog.loadbalancer.server.port: "80"
        traefik.swarm.lbswarm: "true"

networks:
  proxy:

volumes:
  certificates:
