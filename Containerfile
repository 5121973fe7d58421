# The server and the gateway, for a site that runs Ironic in containers. docs/container.md says how to run the image.
#
#   buildah build --format docker --tag apelora .      or: docker build --file Containerfile --tag apelora .
#
# The health check needs the format `docker`.
ARG BASE=debian:13-slim

FROM $BASE AS build
# A finished `apelora` in the build's folder, to be used instead of compiling one.
ARG PROGRAM=
# What `apelora version` names, because the build gets no repository: --build-arg BUILD_COMMIT=$(git rev-parse HEAD)
ARG BUILD_COMMIT=
WORKDIR /source
COPY . .
# rustup installs the compiler that rust-toolchain.toml names.
RUN if [ -n "$PROGRAM" ]; then cp "$PROGRAM" /apelora; else \
        apt-get update && apt-get install --yes --no-install-recommends ca-certificates gcc libc6-dev rustup \
        && cargo build --locked --bin apelora --no-default-features --profile dist \
        && strip -o /apelora target/dist/apelora && rm -r target; \
    fi

FROM $BASE
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates curl && rm -r /var/lib/apt/lists/* \
    && useradd --uid 6386 --user-group --no-create-home --shell /usr/sbin/nologin apelora
COPY --from=build /apelora /usr/bin/apelora
COPY packaging/container/ /usr/libexec/apelora/
# A number, so that Kubernetes can tell that it is not root.
USER 6386:6386
ENV SERVICE=server APELORA_LISTEN=0.0.0.0:6386 APELORA_GATEWAY_LISTEN=0.0.0.0:6384
EXPOSE 6386 6384
HEALTHCHECK --interval=10s --timeout=8s --start-period=60s CMD ["/usr/libexec/apelora/health"]
ENTRYPOINT ["/usr/libexec/apelora/start"]
