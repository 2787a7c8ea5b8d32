# Builds the image of `cargo xtask dist` on a machine that has only a container engine. In the root
# of the checkout, run:
#
#   docker build --file deploy/image/Dockerfile --tag localhost/revd .

FROM docker.io/library/rust:1.95-bookworm AS build
# The time stamp of all files. For the same files as a release, pass `git log -1 --format=%ct`.
ARG SOURCE_DATE_EPOCH=0
WORKDIR /source
COPY . .
RUN cargo xtask dist --out /dist --arch host --only image
RUN mkdir /image /rootfs && tar -xf /dist/*.oci.tar -C /image && \
    tar -xpf "/image/$(sed -n 's/.*"Layers": \["\(.*\)"\]/\1/p' /image/manifest.json)" -C /rootfs

FROM scratch
COPY --from=build /rootfs/ /
LABEL org.opencontainers.image.title=revd
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
WORKDIR /var/lib/etcd/
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
