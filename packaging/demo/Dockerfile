# Builds Skein from a clone, on a machine that has only Docker. The default target is the three-host demo, which bin/demo runs.
# The target "packages" exports the release's packages.
ARG BASE=debian:12-slim

FROM ${BASE} AS release
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates nodejs npm
WORKDIR /skein
COPY . .
# The context includes dist/console, for the console's image.
RUN rm -rf dist \
  && bin/setup package --format tar --arch "$(dpkg --print-architecture)" \
  && mkdir /release && tar -C /release --strip-components=1 -xf packages/*.tar.gz \
  && rm -r packages

FROM ${BASE} AS demo
RUN apt-get update \
  && apt-get install -y --no-install-recommends busybox ca-certificates curl iproute2 libatomic1 nftables procps socat \
  && rm -rf /var/lib/apt/lists/*
COPY --from=release /release/usr/lib/skein/files /opt/skein
COPY --from=release /release/usr/share/doc/skein /usr/share/doc/skein
COPY packaging/demo/entrypoint /usr/local/bin/skein-demo
RUN ln -s /opt/skein/bin/skein /opt/skein/programs/docker /usr/local/bin/ \
  && mkdir -p /usr/libexec/docker && ln -s /opt/skein/programs/cli-plugins /usr/libexec/docker/
ENV DOCKER_HOST=unix:///run/skein/lab/manager/docker.sock
# overlayfs cannot keep the hosts' containers in the image's own overlayfs.
VOLUME /var/lib/skein
EXPOSE 7373 8080
ENTRYPOINT ["/opt/skein/programs/tini-static", "--", "skein-demo"]

# These stages follow the demo, because Docker's classic builder runs every stage that precedes its target.
FROM release AS packaging
# The options of npm run package, such as "--format deb --arch amd64".
ARG OPTIONS=""
RUN bin/setup package ${OPTIONS}

FROM scratch AS packages
COPY --from=packaging /skein/packages /

FROM demo
