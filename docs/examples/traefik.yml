version: "3.9"

services:
  traefik:
    image: traefik:v3
    command:
      - --entrypoints.web.address=:80
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=site_proxy
      - --providers.swarm.refreshSeconds=2s
    ports:
      - "80:80"
    networks: [proxy]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
    deploy:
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
