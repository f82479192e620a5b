# The image, for those who have a container engine; scripts/release makes one with the same contents without.
FROM rust:1.100.1-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends python3
WORKDIR /src
COPY . .
RUN built=$(scripts/packaging/build "$(dpkg --print-architecture)") && scripts/packaging/embed-crates "$built" /built/geminga
RUN scripts/packaging/sysroots /sysroots && GEMINGA_SYSROOTS=/sysroots scripts/image --root /built/geminga /out/image

# The lines of the source, for backtraces and debuggers: podman build --target symbols --output . .
FROM scratch AS symbols
COPY --from=build /out/geminga.debug /

FROM scratch
COPY --from=build /out/image /
USER 65532:65532
VOLUME /geminga-data
EXPOSE 5672 6650 8650 8651 9092 9876 15672
HEALTHCHECK --interval=5s --timeout=5s --start-period=300s CMD ["geminga", "health"]
ENTRYPOINT ["/usr/bin/geminga"]
CMD ["standalone", "--dev-container"]
