# syntax=docker/dockerfile:1

FROM docker.io/library/rust:1.95-bookworm AS build
# The program is built twice, and optimised for a load in between. --build-arg PGO=false builds it once.
ARG PGO=true
# These packages do not reach the image, so their versions do not matter.
# hadolint ignore=DL3008
RUN if [ "$PGO" = true ]; then \
        apt-get update && apt-get install -y --no-install-recommends python3 redis-server && \
        rm -rf /var/lib/apt/lists/* && rustup component add llvm-tools; \
    fi
WORKDIR /source
COPY Cargo.toml Cargo.lock build.rs ./
COPY src src
COPY clients clients
# The gateway serves the manual.
COPY docs docs
COPY ARCHITECTURE.md SAFETY.md SECURITY.md ./
COPY examples/README.md examples/
COPY helm/README.md helm/
COPY packaging packaging
COPY bench bench
# For `redlockd --version`: --build-arg BUILD_REDLOCKD_COMMIT="$(git rev-parse HEAD)"
ARG BUILD_REDLOCKD_COMMIT
# The binary leaves the cache mount, which is not part of the image.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/source/target,sharing=locked \
    # Sources that are older than what the cache was built of would not be built.
    touch build.rs src/*.rs clients/rust/src/*.rs && \
    target=$(rustc --print host-tuple) && \
    packaging/profile cargo build --target "$target" && \
    install -D "target/$target/dist/redlockd" /out/redlockd && \
    install -d -o 65532 -g 65532 /out/data

FROM gcr.io/distroless/cc-debian12:nonroot
LABEL org.opencontainers.image.title="redlockd" \
      org.opencontainers.image.description="Distributed locks over HTTP, with fencing tokens, on a quorum of Redis or Valkey nodes" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=build /out/redlockd /usr/local/bin/redlockd
COPY --from=build --chown=65532:65532 /out/data /var/lib/redlockd
# Other machines can reach this address, so the gateway starts only with authentication or REDLOCKD_INSECURE_NO_AUTH=true.
ENV REDLOCKD_LISTEN=0.0.0.0:8080 \
    REDLOCKD_DATA_DIR=/var/lib/redlockd
VOLUME /var/lib/redlockd
EXPOSE 8080
USER 65532:65532
HEALTHCHECK --interval=10s --timeout=3s --start-period=5s CMD ["/usr/local/bin/redlockd", "healthcheck"]
ENTRYPOINT ["/usr/local/bin/redlockd"]
