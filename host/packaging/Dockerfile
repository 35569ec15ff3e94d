# One static-enough binary, a user without rights, nothing writable but the data.
#
#   docker build -f host/packaging/Dockerfile --build-arg REVISION=$(git rev-parse --short HEAD) \
#     -t oncue:0.1.0 .
#   docker run --read-only --tmpfs /tmp -v oncue-data:/var/lib/oncue \
#     -v "$PWD/plugins:/etc/oncue/plugins:ro" oncue:0.1.0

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
    && cp target/release/oncue /oncue
# Volumes take the owner of what they are mounted over.
RUN mkdir -p /image/var/lib/oncue /image/etc/oncue/plugins \
    && chmod 0750 /image/var/lib/oncue

# The C library and nothing else: no shell, no package manager. Runs as user 65532.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build --chown=65532:65532 /image/ /
COPY --from=build /oncue /usr/bin/oncue
ENV ONCUE_DATA_DIR=/var/lib/oncue \
    ONCUE_PLUGINS_DIR=/etc/oncue/plugins \
    ONCUE_LOG_FORMAT=json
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
