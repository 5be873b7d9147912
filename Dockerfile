# The service in a small image. Build it: docker build -t approval-authority .
# Run it with a configuration that is mounted at /etc/approval-authority: see docs/production.md.
# The image of a release has the settings of the last stage: see scripts/dist/archive-image.

FROM rust:1.95.0-bookworm AS build
# `off` builds faster.
ARG CARGO_PROFILE_RELEASE_LTO=true
ENV CARGO_PROFILE_RELEASE_STRIP=symbols
WORKDIR /source
COPY . .
# One package at a time, so that approvalctl gets none of the server's features.
RUN cargo build --release --locked --package approval-authority \
 && cargo build --profile ctl --locked --package approval-cli

FROM gcr.io/distroless/cc-debian12:nonroot
LABEL org.opencontainers.image.title="approval-authority" \
      org.opencontainers.image.description="Asks a person before a destructive operation, and permits it once" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY LICENSE /usr/share/doc/approval-authority/
COPY --from=build /source/target/release/approval-authority /source/target/ctl/approvalctl /usr/local/bin/
WORKDIR /etc/approval-authority
USER 65532:65532
EXPOSE 50051
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/local/bin/approval-authority", "health"]
ENTRYPOINT ["/usr/local/bin/approval-authority"]
CMD ["serve"]
