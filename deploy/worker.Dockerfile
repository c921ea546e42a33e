# syntax=docker/dockerfile:1
# The image for a project's workers, in Python and Node.js. Build the image `moot` first, and then:
# docker build -f deploy/worker.Dockerfile -t notes-worker PROJECT

ARG MOOT=moot
ARG NODE=node:22-slim

FROM ${NODE} AS project
WORKDIR /srv/project
COPY . .
RUN if [ -f package.json ]; then npm ci --omit=dev; fi

FROM ${MOOT}
USER root
COPY --from=project /usr/local/bin/node /usr/local/bin/node
COPY --from=project /srv/project /srv/project
WORKDIR /srv/project
RUN if [ -f requirements.txt ]; then pip install --no-cache-dir -r requirements.txt; fi
USER moot
# A worker listens on no port, so the node's check would always fail.
HEALTHCHECK NONE
CMD ["worker", ".", "--context", "/run/secrets/worker.toml"]
