# syntax=docker/dockerfile:1
# The image of a node: docker build --file deploy/Dockerfile --tag quorate .
#
# Without QUORATE_PEERS or QUORATE_JOIN, it runs a cluster of one node, which creates its secret in the volume and keeps
# its peer port on loopback. deploy/compose.yaml runs three nodes.
# The image also contains quorate-kubernetes, which the Helm chart runs.

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# As deploy/package does: without the flags for tests in .cargo/config.toml.
RUN RUSTFLAGS='' cargo build --profile dist --locked --package quorate-cli
RUN cargo build --release --locked --package quorate-kubernetes --manifest-path crates/kubernetes/Cargo.toml --target-dir target
# The image contains only the binaries, the libraries that they need, certificates and licences: no shell and no package manager.
RUN install -D --strip --target-directory /image/usr/bin target/dist/quorate target/release/quorate-kubernetes \
    && cp --parents --dereference $(ldd /image/usr/bin/* | grep -v ':$' | grep --only-matching '/[^ ]*' | sort -u) \
        /etc/ld.so.cache /etc/nsswitch.conf /etc/ssl/certs/ca-certificates.crt \
        /usr/share/doc/libc6/copyright /usr/share/doc/libgcc-s1/copyright /usr/share/doc/ca-certificates/copyright \
        /usr/share/common-licenses/* /image/ \
    && install -D --mode=0644 LICENSE /image/usr/share/doc/quorate/LICENSE \
    && deploy/licences --image >/image/usr/share/doc/quorate/THIRD-PARTY-LICENCES \
    && install --directory --mode=1777 /image/tmp \
    && install --directory --mode=0700 /data

FROM scratch
COPY --from=build /image/ /
# Owned by the user of the node, and so is each new volume that is mounted here.
COPY --from=build --chown=7300:7300 /data /var/lib/quorate
USER 7300:7300
ENV PATH=/usr/bin QUORATE_DATA_DIR=/var/lib/quorate QUORATE_LISTEN_CLIENT=0.0.0.0:7300 QUORATE_LISTEN_PEER=0.0.0.0:7400
# For the secret of `quorate agent`: the user has no home directory.
ENV STATE_DIRECTORY=/var/lib/quorate
VOLUME /var/lib/quorate
EXPOSE 7300 7400
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["quorate", "status", "--probe", "--timeout", "2s"]
ENTRYPOINT ["quorate"]
# Flags override variables, so this command has no flag that is a configuration key.
CMD ["server", "--standalone"]
