# The server and the gateway, for a site that runs Ironic in containers. docs/container.md says how to run the image.
#
#   buildah build --format docker --tag apelora .      or: docker build --file Containerfile --tag apelora .
#
# The health check needs the format `docker`. With `--build-arg PROGRAM=given`, nothing is compiled, and the program is
# the file `apelora` in the build's folder.
ARG BASE=debian:13-slim
ARG PROGRAM=compiled

FROM $BASE AS compiled
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates gcc libc6-dev rustup
WORKDIR /source
COPY . .
# rustup installs the compiler that rust-toolchain.toml names.
RUN cargo build --locked --package apelora --no-default-features --profile dist \
    && strip -o /apelora target/dist/apelora && rm -r target

FROM scratch AS given
COPY apelora /apelora

FROM $PROGRAM AS program

FROM $BASE
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates curl && rm -r /var/lib/apt/lists/* \
    && useradd --uid 6386 --user-group --no-create-home --shell /usr/sbin/nologin apelora
COPY --from=program /apelora /usr/bin/apelora
COPY packaging/container/ /usr/libexec/apelora/
# A number, so that Kubernetes can tell that it is not root.
USER 6386:6386
ENV SERVICE=server APELORA_LISTEN=0.0.0.0:6386 APELORA_GATEWAY_LISTEN=0.0.0.0:6384
EXPOSE 6386 6384
HEALTHCHECK --interval=10s --timeout=8s --start-period=60s CMD ["/usr/libexec/apelora/health"]
ENTRYPOINT ["/usr/libexec/apelora/start"]
