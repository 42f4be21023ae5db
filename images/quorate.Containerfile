# The image of a member, for container build tools:
#
#   docker build -f images/quorate.Containerfile -t unpublished.invalid/quorate/quorate:0.3.0 \
#     --build-arg COMMIT=$(git rev-parse HEAD) .
#   docker buildx build --platform linux/amd64,linux/arm64 -f images/quorate.Containerfile .
#
# `make images` builds the same content without such a tool, and a test compares the configurations of both images.
# A test compares this file with `make images`; no test builds it.
# With --platform each architecture is compiled on its own (natively or under emulation); nothing is cross-compiled.
#
# For a reproducible build, name both base images by digest:
#   --build-arg BUILDER=docker.io/library/rust@sha256:… --build-arg BASE_IMAGE=gcr.io/distroless/cc-debian12@sha256:…

ARG BUILDER=docker.io/library/rust:1.100.1-bookworm
# glibc, libgcc, CA certificates, and the user 65532; no shell.
ARG GROUND=gcr.io/distroless/cc-debian12:nonroot
# The base image can be set under either name.
ARG BASE_IMAGE=${GROUND}

FROM ${BUILDER} AS build
# Use the compiler of the image; with rust-toolchain.toml, rustup would also download rustfmt and clippy.
ENV RUSTUP_TOOLCHAIN=${RUST_VERSION}
WORKDIR /src
COPY . .
# Raised for tests of upgrades.
ARG QUORATE_VERSION=0.3.0
# The build context does not contain .git.
ARG COMMIT=unknown
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    export QUORATE_VERSION="$QUORATE_VERSION" QUORATE_COMMIT="$COMMIT" \
    && cargo build --locked --release --package quorate --bin quorate --features opentelemetry \
    && cargo build --locked --release --package quorate-backup \
    && mkdir -p /out/home /out/bin \
    && strip --strip-debug --remove-section=.note.gnu.build-id --output-file /out/bin/quorate target/release/quorate \
    && strip --strip-debug --remove-section=.note.gnu.build-id --output-file /out/bin/quorate-backup target/release/quorate-backup \
    && ln -s quorate /out/bin/etcd

FROM ${BASE_IMAGE}
ARG QUORATE_VERSION=0.3.0
ARG COMMIT=unknown
LABEL org.opencontainers.image.title="quorate" \
      org.opencontainers.image.description="A replicated key-value store that speaks etcd v3." \
      org.opencontainers.image.version="${QUORATE_VERSION}" \
      org.opencontainers.image.revision="${COMMIT}" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build --chown=65532:65532 --chmod=0700 /out/home /var/lib/quorate
# With the link `etcd`, which is the command in the static Pods of kubeadm.
COPY --from=build /out/bin/ /usr/local/bin/
ENV PATH=/usr/local/bin SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
USER 65532:65532
WORKDIR /var/lib/quorate
EXPOSE 2379 2380 2381
ENTRYPOINT ["/usr/local/bin/quorate"]
