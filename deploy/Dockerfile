# An image of Sunwise, built from the repository:
#
#   docker build -f deploy/Dockerfile -t sunwise:0.1.0 .
#   docker run -d --name sunwise -p 127.0.0.1:7070:7070 -v sunwise:/var/lib/sunwise sunwise:0.1.0
#   docker exec sunwise sunwise put greeting hello
#
# The server runs as a non-root user, and keeps its data in the volume /var/lib/sunwise. It listens
# on all addresses of the container, so that published ports reach it. Clients are not
# authenticated: publish the port only to a network that you trust. The base image has glibc, for
# the prebuilt native code of the catalog.

ARG NODE_VERSION=26.10.0

FROM node:${NODE_VERSION}-slim AS build
WORKDIR /app
COPY package.json package-lock.json .npmrc ./
RUN npm ci --ignore-scripts
COPY tsconfig.json tsconfig.build.json ./
COPY deploy/build.ts deploy/
COPY src src/
RUN node deploy/build.ts
# Without --legacy-peer-deps, npm would keep TypeScript as an optional peer of valibot.
RUN npm ci --omit=dev --ignore-scripts --legacy-peer-deps

FROM node:${NODE_VERSION}-slim
WORKDIR /app
# A new volume inherits the owner and mode of this directory.
RUN install -d -o 1000 -g 1000 -m 0700 /var/lib/sunwise
COPY package.json LICENSE ./
COPY --from=build /app/node_modules node_modules/
COPY --from=build /app/dist dist/
RUN ln -s /app/dist/main.js /usr/local/bin/sunwise
ENV NODE_ENV=production SUNWISE_DATA_DIR=/var/lib/sunwise/node SUNWISE_HTTP=0.0.0.0:7070 SUNWISE_INSECURE=true
# Numeric, so that a platform can verify that the user is not root.
USER 1000:1000
VOLUME /var/lib/sunwise
EXPOSE 7070 7071
# Not ready while it recovers, waits for a cluster, or stops.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10m --retries=3 \
  CMD ["node", "-e", "fetch('http://127.0.0.1:7070/readyz').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"]
# No shell, so that Docker's SIGTERM reaches the server and starts the drain.
ENTRYPOINT ["node", "dist/main.js"]
CMD ["start"]
