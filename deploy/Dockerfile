# The image runs a node of the placement center, or any of its commands. Build it in the root of the repository:
#   docker build --file deploy/Dockerfile --tag placement-center:0.16.0 .

FROM node:26-trixie-slim AS build
WORKDIR /build
# The packages are installed before the sources are copied, so that a change of the sources reuses this layer.
COPY package.json package-lock.json .npmrc ./
RUN npm ci
COPY tsconfig.json tsconfig.build.json tsconfig.pages.json ./
COPY scripts scripts
COPY types types
# The playground includes the scenarios.
COPY test/raft/scenarios test/raft/scenarios
COPY src src
# The compiler's source maps point to src/, which the image leaves out.
RUN npm run build && find dist -name "*.map" -delete && npm prune --omit=dev

FROM node:26-trixie-slim
# The user has a numeric id, so that Kubernetes can verify that it is not root. It owns the volumes.
RUN groupadd --gid 10001 placement-center \
 && useradd --uid 10001 --gid 10001 --no-create-home --shell /usr/sbin/nologin placement-center \
 && install --directory --owner=10001 --group=10001 --mode=0700 /var/lib/placement-center /var/cache/placement-center
WORKDIR /opt/placement-center
COPY --from=build /build/package.json ./
COPY --from=build /build/node_modules node_modules
COPY --from=build /build/dist dist
COPY deploy/docker/healthcheck.mjs ./
COPY LICENSE ./
# The compiler does not make its output executable.
RUN chmod 0755 dist/cli/main.js \
    && ln -s /opt/placement-center/dist/cli/main.js /usr/local/bin/raft-node

# Fewer arenas and a smaller young generation save some of a node's memory (docs/reference/performance.md).
ENV NODE_ENV=production \
    MALLOC_ARENA_MAX=2 \
    NODE_OPTIONS=--max-semi-space-size=16 \
    NODE_COMPILE_CACHE=/var/cache/placement-center \
    PLACEMENT_DATA=/var/lib/placement-center/data \
    PLACEMENT_LISTEN=0.0.0.0:7001 \
    PLACEMENT_HTTP=0.0.0.0:8001

USER 10001:10001
# Loading the code fills Node's compile cache, which holds only for the same user and NODE_OPTIONS. A node only needs to read it.
RUN raft-node start --check-config --cluster-id image --addresses node:7001 --advertise node:7001 --insecure-peers > /dev/null \
 && node --eval "require('pino')"
VOLUME /var/lib/placement-center
EXPOSE 7001 8001
# With TLS, set HEALTHCHECK_URL to https://127.0.0.1:8001/readyz.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
  CMD ["node", "/opt/placement-center/healthcheck.mjs"]
# The exec form lets the node receive SIGTERM, so that it can transfer leadership before it exits.
ENTRYPOINT ["raft-node"]
CMD ["start"]
