# The image of a service that embeds a node. Build it in the folder with seats.mjs and its package.json:
#   docker build --tag seats:1 .

FROM node:26-trixie-slim
# The user has a numeric id, so that Kubernetes can verify that it is not root. It owns the volume.
RUN groupadd --gid 10001 seats \
 && useradd --uid 10001 --gid 10001 --no-create-home --shell /usr/sbin/nologin seats \
 && install --directory --owner=10001 --group=10001 --mode=0700 /var/lib/seats /var/cache/seats
WORKDIR /opt/seats
# The pattern includes raft-node if it was installed from an archive in this folder.
COPY package.json package-lock.json *.tgz ./
RUN npm ci --omit=dev && npm cache clean --force
COPY seats.mjs ./

# Port 3000 is the service's own. Peers use 7001, and probes 8001.
ENV NODE_ENV=production \
    NODE_COMPILE_CACHE=/var/cache/seats \
    DATA=/var/lib/seats/data \
    HOST=0.0.0.0 \
    PORT=3000 \
    LISTEN=0.0.0.0:7001 \
    PROBES=0.0.0.0:8001

USER 10001:10001
# Loading the library fills Node's compile cache, which holds only for the same user and NODE_OPTIONS. The service only needs to read it.
RUN node --eval "import('raft-node')"
VOLUME /var/lib/seats
EXPOSE 3000 7001 8001
# The ports open only after the node has verified its state, so a node has ten minutes to start.
HEALTHCHECK --interval=10s --timeout=5s --start-period=600s --retries=3 \
  CMD ["node", "--eval", "fetch('http://127.0.0.1:8001/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
# The exec form lets the service receive SIGTERM, so that it can transfer leadership before it exits.
CMD ["node", "seats.mjs"]
