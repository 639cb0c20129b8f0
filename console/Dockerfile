# The console as a service of its own (docs/console.md). Build it where Skein is set up: bin/build makes dist/console.
ARG BASE=node:24-slim
FROM ${BASE}
COPY dist/console /skein
ENTRYPOINT ["node", "/skein/serve.js"]
