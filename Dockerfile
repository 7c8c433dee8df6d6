# Builds roundsman's image from source. `docker compose up -d` does this for compose.yaml, or run:
#
#   docker build --tag roundsman .
#
# Dependencies are cached as a layer, because a cache mount would need BuildKit.

# The release workflow uses the same image.
FROM rust:1.100.1-bookworm AS toolchain
WORKDIR /src

# The workspace with empty programs and libraries. It stays the same when only our code changes.
FROM toolchain AS skeleton
COPY . .
RUN mkdir /skeleton \
    && cp --parents --recursive .cargo Cargo.lock packaging/static.toml /skeleton \
    && find . -name Cargo.toml -exec cp --parents {} /skeleton \; \
    && find . \( -path '*/src/lib.rs' -o -path '*/src/main.rs' -o -path '*/src/bin/*.rs' \) \
        -exec cp --parents {} /skeleton \;
WORKDIR /skeleton
# Cargo refuses a manifest that declares a test whose file is missing.
RUN find . -name Cargo.toml -exec sed --in-place '/^\[\[test\]\]/,/^$/d' {} + \
    && printf '//! A stub.\n#![allow(dead_code)]\nfn main() {}\n' | tee $(find . -name '*.rs') >/dev/null

FROM toolchain AS build
ARG BUILD_COMMAND="cargo build --release --locked --target host-tuple --config packaging/static.toml --package roundsman"
COPY --from=skeleton /skeleton/ ./
RUN cargo fetch --locked && cargo build --locked --package xtask && $BUILD_COMMAND

# Cargo would ignore files that are older than their stubs.
COPY crates/ crates/
RUN find crates -name '*.rs' -exec touch {} + && $BUILD_COMMAND

# The code that packs a release also lays out these files, and collects the third-party licences.
COPY xtask/ xtask/
COPY packaging/container/ packaging/container/
COPY LICENSE-APACHE LICENSE-MIT ./
RUN touch xtask/src/main.rs && cargo xtask image-context target/*/release/roundsman /context

# This stage repeats packaging/container/Containerfile, and a test of xtask compares them.
FROM scratch
COPY --from=build /context/root/ /
COPY --from=build --chown=65534:65534 /context/data/ /data/
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
USER 65534:65534
WORKDIR /
EXPOSE 7717/tcp 7718/tcp 7718/udp
VOLUME /data
STOPSIGNAL SIGTERM
HEALTHCHECK CMD ["/roundsman", "health"]
ENTRYPOINT ["/roundsman"]
CMD ["run", "/etc/roundsman/roundsman.yaml", "--data-dir", "/data", "--listen", "0.0.0.0:7717"]
