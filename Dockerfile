# Builds the KalamDB image. See docs/getting-started/install.md for how to run it.

# Debian 12, because the released binaries need the build system's glibc or a later one.
ARG RUST_IMAGE=docker.io/library/rust:1.100.1-slim-bookworm
ARG DEBIAN_IMAGE=docker.io/library/debian:bookworm-slim
# An image whose root directory has the output of packaging/build.sh. By default, the binaries are built here.
# Debian 12's Buildah and Podman need `--build-arg PROGRAMS_IMAGE=programs` for that, because they skip the stages otherwise.
ARG PROGRAMS_IMAGE=programs

FROM ${RUST_IMAGE} AS ui
RUN apt-get update && apt-get install -y --no-install-recommends make
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target make ui

FROM ${RUST_IMAGE} AS build
RUN apt-get update && apt-get install -y --no-install-recommends g++ libclang-dev
WORKDIR /source
COPY . .
COPY --from=ui /source/ui/dist ui/dist
COPY --from=ui /source/cli/dist cli/dist
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    CARGO_TARGET_DIR=/target packaging/build.sh /programs

# To export the Linux binaries without an image: docker build --target programs --output DIRECTORY .
FROM scratch AS programs
COPY --from=build /programs /

FROM ${PROGRAMS_IMAGE} AS binaries

FROM ${DEBIAN_IMAGE} AS system
COPY docker/root-file-system.sh /
RUN /root-file-system.sh /system

FROM scratch AS kalamdb
COPY --from=system /system /
COPY --from=binaries /kalamdb-server /kalam /kalam-bench /usr/bin/
COPY --from=binaries /LICENSE /THIRD-PARTY-LICENSES.gz /usr/share/doc/kalamdb/
LABEL org.opencontainers.image.title="KalamDB" org.opencontainers.image.licenses="Apache-2.0"
# The shell discovers the server through the home directory.
ENV PATH=/usr/bin:/bin \
    HOME=/data \
    KALAMDB_DATA_DIR=/data \
    KALAMDB_SERVER_HOST=0.0.0.0
USER 10001:10001
WORKDIR /data
VOLUME /data
EXPOSE 8080
# The probes respond to plain HTTP even if the server uses TLS.
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s \
    CMD ["sh", "-c", "wget -q -Y off -O /dev/null http://127.0.0.1:${KALAMDB_SERVER_PORT:-8080}/readyz"]
ENTRYPOINT ["kalamdb-server"]
