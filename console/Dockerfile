# The team console as a container image (see docs/reference/console.md). Run bin/build first to create dist/console.
ARG BASE=node:26-slim
ARG CLI=docker:28-cli
FROM ${CLI} AS cli
FROM ${BASE}
# Stack files are deployed with the stock CLI.
COPY --from=cli /usr/local/bin/docker /usr/local/bin/docker
COPY dist/console /skein
ENTRYPOINT ["node", "/skein/serve.js"]
