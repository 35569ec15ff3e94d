# One static-enough binary, a user without rights, nothing writable but the data.
#
#   docker build -f host/packaging/Dockerfile --build-arg REVISION=$(git rev-parse --short HEAD) \
#     -t oncue:0.2.0 .
#   export ONCUE_TOKEN=$(docker run --rm -v oncue-data:/var/lib/oncue oncue:0.2.0 \
#     token create ops --role admin)
#   docker run -d --read-only --tmpfs /tmp -v oncue-data:/var/lib/oncue \
#     -v "$PWD/plugins:/etc/oncue/plugins:ro" -p 127.0.0.1:7373:7373 \
#     -e ONCUE_LISTEN=0.0.0.0:7373 -e ONCUE_INSECURE_HTTP=true oncue:0.2.0
#   curl -H "authorization: Bearer $ONCUE_TOKEN" http://127.0.0.1:7373/v1/status
#
# That is plain HTTP, published to this machine alone. For other machines mount a certificate, and set
# ONCUE_TLS_CERT and ONCUE_TLS_KEY in the place of ONCUE_INSECURE_HTTP.
#
# For AMQP clients, set ONCUE_AMQP_LISTEN to 0.0.0.0:5672 and publish that port. The token is the password.

FROM rust:1.95.0-slim-bookworm AS build
# The image's own toolchain. rust-toolchain.toml asks for targets and tools of tests beside it, which
# would be fetched first.
ENV RUSTUP_TOOLCHAIN=1.95.0
# The linker and make of crates that build C.
RUN apt-get update \
    && apt-get install -y --no-install-recommends build-essential \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
ARG REVISION=""
ENV ONCUE_REVISION=$REVISION
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --locked --release --bin oncue \
    && strip -o /oncue target/release/oncue
RUN mkdir -p /empty /state/oncue && chmod 0750 /state/oncue

# The C library and nothing else: no shell, no package manager. Runs as user 65532.
FROM gcr.io/distroless/cc-debian12:nonroot
# The host owns its data and nothing else. A new volume takes the owner of what it is mounted over.
# Only what is inside /state is copied, with its mode; /var/lib stays root's.
COPY --from=build --chown=65532:65532 /state/ /var/lib/
COPY --from=build /empty /etc/oncue/plugins
COPY --from=build /oncue /usr/bin/oncue
ENV ONCUE_DATA_DIR=/var/lib/oncue \
    ONCUE_PLUGINS_DIR=/etc/oncue/plugins \
    ONCUE_LOG_FORMAT=json
# "docker stop" kills after 10 seconds. Raise this together with --stop-timeout.
ENV ONCUE_SHUTDOWN_DEADLINE=7s
VOLUME /var/lib/oncue
EXPOSE 7373
USER 65532:65532
# Not "ready": orchestrators end what is unhealthy, and a full disk is no reason to. A store that was
# not closed checks itself first.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10m --retries=3 \
    CMD ["/usr/bin/oncue", "check", "live"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/oncue"]
CMD ["serve"]
