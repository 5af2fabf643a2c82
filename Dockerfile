# This file uses no feature of BuildKit, which is off in the Docker of Debian 12.

# The glibc of this stage must not be newer than that of the image below.
FROM docker.io/library/rust:1.100-bookworm AS build
# The program is built twice, and optimised for a load in between. --build-arg PGO=false builds it once.
ARG PGO=true
# These packages do not reach the image, so their versions do not matter.
# hadolint ignore=DL3008
RUN if [ "$PGO" = true ]; then \
        apt-get update && apt-get install -y --no-install-recommends openssl python3 redis-server && \
        rm -rf /var/lib/apt/lists/* && rustup component add llvm-tools; \
    fi
WORKDIR /source
COPY Cargo.toml Cargo.lock build.rs ./
COPY .cargo .cargo
COPY src src
COPY clients clients
# The gateway serves the manual.
COPY docs docs
COPY ARCHITECTURE.md CHANGELOG.md SAFETY.md SECURITY.md ./
COPY examples/README.md examples/Holder.java examples/holder.sh examples/
COPY helm/README.md helm/
COPY packaging packaging
COPY bench bench
# For `redlockd --version`: --build-arg BUILD_REDLOCKD_COMMIT="$(git rev-parse HEAD)"
ARG BUILD_REDLOCKD_COMMIT
RUN target=$(rustc --print host-tuple) && \
    packaging/profile cargo build --target "$target" && \
    install -D "target/$target/dist/redlockd" /out/usr/local/bin/redlockd && \
    # OpenShift runs the image as any user, in group 0. That user has to write the data, and to enter the working directory.
    install -d -o 65532 -g 0 -m 770 /out/var/lib/redlockd && \
    install -d -o 65532 -g 65532 -m 755 /out/home/nonroot

FROM gcr.io/distroless/cc-debian13:nonroot
ARG BUILD_REDLOCKD_COMMIT
# The URL of the repository.
ARG BUILD_REDLOCKD_SOURCE
ARG BUILD_REDLOCKD_VERSION=0.13.0
LABEL org.opencontainers.image.title="redlockd" \
      org.opencontainers.image.description="Distributed locks over HTTP, with fencing tokens, on a quorum of Redis or Valkey nodes" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.source="$BUILD_REDLOCKD_SOURCE" \
      org.opencontainers.image.version="$BUILD_REDLOCKD_VERSION" \
      org.opencontainers.image.revision="$BUILD_REDLOCKD_COMMIT"
# One tree, because COPY keeps the owner and the mode only of what is inside its source.
COPY --from=build /out/ /
COPY LICENSE-APACHE LICENSE-MIT LICENSE-THIRD-PARTY /usr/share/doc/redlockd/
# Other machines can reach this address, so the gateway starts only with authentication or REDLOCKD_INSECURE_NO_AUTH=true.
# It serves IPv6 and IPv4, or only IPv4 where IPv6 is off.
ENV REDLOCKD_LISTEN="[::]:8080" \
    REDLOCKD_DATA_DIR=/var/lib/redlockd
VOLUME /var/lib/redlockd
EXPOSE 8080
USER 65532:65532
HEALTHCHECK --interval=10s --timeout=3s --start-period=5s CMD ["/usr/local/bin/redlockd", "healthcheck"]
ENTRYPOINT ["/usr/local/bin/redlockd"]
