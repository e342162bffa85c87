# An image of Sunwise, built from the repository:
#
#   docker build -f deploy/Dockerfile -t sunwise:0.3.0 .
#
# The server listens on all addresses of the container, so it needs a certificate and a first admin.
# Mount them where user 1000 can read them. docs/operations/secure-a-cluster.md creates the files.
#
#   docker run -d --name sunwise -p 7070:7070 -v sunwise:/var/lib/sunwise -v /etc/sunwise:/etc/sunwise:ro \
#     -e SUNWISE_TLS_CERT=/etc/sunwise/cert.pem -e SUNWISE_TLS_KEY=/etc/sunwise/key.pem \
#     -e SUNWISE_ADMIN_FILE=/etc/sunwise/admin.txt sunwise:0.3.0
#
# To try it without both, publish the port to loopback only:
#
#   docker run -d --name sunwise -p 127.0.0.1:7070:7070 -e SUNWISE_INSECURE=true sunwise:0.3.0
#   docker exec sunwise sunwise put greeting hello
#
# The server runs as a non-root user, and keeps its data in the volume /var/lib/sunwise. The base
# image has glibc, for the prebuilt native code of the catalog.

ARG NODE_VERSION=26.10.0

FROM node:${NODE_VERSION}-slim AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts
COPY tsconfig.json tsconfig.build.json ./
COPY deploy/*.ts deploy/
COPY src src/
# The commit that the program shows, if any: --build-arg BUILD_COMMIT=$(git rev-parse HEAD)
ARG BUILD_COMMIT=
RUN node deploy/build.ts
# Without --legacy-peer-deps, npm would keep TypeScript as an optional peer of valibot.
RUN npm ci --omit=dev --ignore-scripts --legacy-peer-deps

FROM node:${NODE_VERSION}-slim
WORKDIR /app
# A new volume inherits the owner and mode of its directory.
RUN install -d -o 1000 -g 1000 -m 0700 /var/lib/sunwise /etc/sunwise
COPY package.json LICENSE ./
COPY --from=build /app/node_modules node_modules/
COPY --from=build /app/dist dist/
RUN ln -s /app/dist/main.js /usr/local/bin/sunwise
ENV NODE_ENV=production SUNWISE_DATA_DIR=/var/lib/sunwise/node SUNWISE_HTTP=0.0.0.0:7070
# Numeric, so that a platform can verify that the user is not root.
USER 1000:1000
VOLUME /var/lib/sunwise
EXPOSE 7070 7071
# Not ready while it recovers, waits for a cluster, or stops. The check sends no secret, and the
# certificate need not name 127.0.0.1, so it does not verify the certificate. Each check starts a
# Node process within the memory limit of the node, so checks are frequent only until one succeeds.
# --start-interval needs Docker 25 or later.
HEALTHCHECK --start-period=10m --start-interval=5s --interval=1m --timeout=3s --retries=3 \
  CMD ["node", "-e", "require(process.env.SUNWISE_TLS_CERT ? 'https' : 'http').get({ host: '127.0.0.1', port: 7070, path: '/readyz', rejectUnauthorized: false }, ({ statusCode }) => process.exit(statusCode === 200 ? 0 : 1)).on('error', () => process.exit(1))"]
# No shell, so that Docker's SIGTERM reaches the server and starts the drain.
ENTRYPOINT ["node", "dist/main.js"]
CMD ["start"]
