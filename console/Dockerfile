# The team console as a container image (see docs/console.md). Run bin/build first to create dist/console.
ARG BASE=node:24-slim
FROM ${BASE}
COPY dist/console /skein
ENTRYPOINT ["node", "/skein/serve.js"]
