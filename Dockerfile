# The service in a small image. Build it: docker build -t approval-authority .
# Run it with a configuration that is mounted at /etc/approval-authority: see docs/guides/production.md.
# A release replaces the stages `build` and `base`: see scripts/dist/images.

FROM rust:1.100.1-bookworm AS build
# `off` builds faster.
ARG CARGO_PROFILE_RELEASE_LTO=true
ENV CARGO_PROFILE_RELEASE_STRIP=symbols
WORKDIR /source
COPY . .
# One package at a time, so that approvalctl gets none of the server's features.
RUN cargo build --profile release-lto --locked --package approval-authority --features jemalloc \
 && cargo build --profile ctl --locked --package approval-cli \
 && install -D -t /install/bin target/release-lto/approval-authority target/ctl/approvalctl \
 && install -Dm 644 -t /install/share/doc/approval-authority LICENSE

FROM gcr.io/distroless/cc-debian13:nonroot AS base

FROM base
LABEL org.opencontainers.image.title="approval-authority" \
      org.opencontainers.image.description="Asks a person before a destructive operation, and permits it once" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /install /usr/local
WORKDIR /etc/approval-authority
USER 65532:65532
EXPOSE 50051
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/local/bin/approval-authority", "health"]
ENTRYPOINT ["/usr/local/bin/approval-authority"]
CMD ["serve"]
