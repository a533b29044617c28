# From the root of the repository: docker build -f deploy/Dockerfile -t rafter:0.9.0 .
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS runtime
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates python3 \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*

FROM runtime AS build
RUN apt-get update \
 && apt-get install -y --no-install-recommends gcc libc6-dev python3-dev python3-venv \
 && python3 -m venv /opt/rafter
COPY . /source
# 0 builds much sooner, and runs interpreted.
ARG RAFTER_COMPILE=1
# 0 skips the training of the profile-guided build.
ARG RAFTER_PROFILE=1
RUN /opt/rafter/bin/pip install --no-cache-dir '/source[server,s3]'

FROM runtime
RUN groupadd --gid 10001 rafter \
 && useradd --uid 10001 --gid rafter --home-dir /data --no-create-home rafter \
 && install -d -o rafter -g rafter /data /tls
COPY --from=build /opt/rafter /opt/rafter
ENV PATH=/opt/rafter/bin:/usr/bin:/bin \
    RAFTERD_NODE__DATA_DIR=/data/rafterd \
    RAFTERD_CLIENT__LISTEN=0.0.0.0:7379 \
    RAFTERD_PEER__LISTEN=0.0.0.0:17379 \
    RAFTERD_HTTP__LISTEN=0.0.0.0:9379
USER 10001:10001
VOLUME /data
EXPOSE 7379 9379
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m CMD ["python3", "-c", \
    "import http.client as h; c = h.HTTPConnection('127.0.0.1:9379'); c.request('GET', '/readyz'); exit(c.getresponse().status != 200)"]
ENTRYPOINT ["rafterd"]
