# The image of the operator, for container build tools:
#
#   docker build -f images/quorate-operator.Containerfile -t unpublished.invalid/quorate/quorate-operator:0.3.0 \
#     --build-arg COMMIT=$(git rev-parse HEAD) .
#   docker buildx build --platform linux/amd64,linux/arm64 -f images/quorate-operator.Containerfile .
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
    && cargo build --locked --release --package quorate-operator --bin quorate-operator \
    && mkdir -p /out/home \
    && strip --strip-debug --remove-section=.note.gnu.build-id --output-file /out/quorate-operator target/release/quorate-operator

FROM ${BASE_IMAGE}
ARG QUORATE_VERSION=0.3.0
ARG COMMIT=unknown
LABEL org.opencontainers.image.title="quorate-operator" \
      org.opencontainers.image.description="Manages QuorateCluster objects on Kubernetes." \
      org.opencontainers.image.version="${QUORATE_VERSION}" \
      org.opencontainers.image.revision="${COMMIT}" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build --chown=65532:65532 --chmod=0700 /out/home /home/operator
COPY --from=build /out/quorate-operator /usr/local/bin/quorate-operator
ENV PATH=/usr/local/bin SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
USER 65532:65532
WORKDIR /home/operator
EXPOSE 8080
ENTRYPOINT ["/usr/local/bin/quorate-operator"]
