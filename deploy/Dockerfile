# syntax=docker/dockerfile:1
# The image for one node. Build it from the root of the checkout: docker build -f deploy/Dockerfile -t moot .

# The digest pins the base image. To find a newer one: docker buildx imagetools inspect python:3.13-slim
ARG PYTHON=python:3.13-slim@sha256:e48f59cdba69a3cbd9ed2cf0f348d90d45a8d350d98134cf1070bc106ee9ed90

FROM ${PYTHON} AS build
WORKDIR /src
COPY deploy/requirements.lock ./
RUN pip wheel --no-cache-dir --require-hashes -r requirements.lock -w /wheels \
    && pip install --no-cache-dir --no-index --find-links=/wheels hatchling
COPY pyproject.toml README.md LICENSE ./
COPY cluster ./cluster
COPY chaos ./chaos
COPY proto ./proto
COPY deploy/hatch_build.py deploy/
COPY deploy/checkout ./deploy/checkout
RUN pip wheel --no-cache-dir --no-deps --no-build-isolation -w /wheels .

FROM ${PYTHON}
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir --no-index --find-links=/wheels "moot[archive,traces,wasm]" && rm -r /wheels \
    && useradd --system --uid 10001 --create-home --home-dir /var/lib/moot moot \
    && mkdir /var/lib/moot/data && chown moot:moot /var/lib/moot/data
COPY deploy/moot.toml /etc/moot/moot.toml
USER moot
VOLUME /var/lib/moot/data
# Ports for clients, peers (TCP) and gossip (UDP and TCP). A plain cluster accepts clients only on the container's loopback.
EXPOSE 7400/tcp 7401/tcp 7402/udp 7402/tcp
# On SIGTERM, a node reports that it is not ready, serves for shutdown_delay_ms, and transfers its leaderships before it exits.
STOPSIGNAL SIGTERM
# Checks the health of this node, not of the cluster.
HEALTHCHECK --interval=5s --timeout=3s --start-period=20s --retries=3 CMD ["python", "-m", "moot.health"]
ENTRYPOINT ["moot"]
CMD ["node", "start", "--config", "/etc/moot/moot.toml"]
