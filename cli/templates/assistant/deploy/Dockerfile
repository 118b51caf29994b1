# The images of docker-compose.yml. A worker reads its API key from .env, which setup.sh writes into a volume.
FROM docker.io/library/node:26-slim AS packages
WORKDIR /app
COPY package*.json ./
COPY vendor vendor
# The images do not need the server and the shell.
RUN npm pkg delete devDependencies.kalamdb && npm install --no-audit --no-fund

FROM packages AS build
COPY index.html tsconfig.json vite.config.ts ./
COPY public public
COPY src src
RUN npm run build

FROM docker.io/library/caddy:2 AS site
COPY deploy/Caddyfile /etc/caddy/Caddyfile
COPY --from=build /app/dist /srv

FROM packages AS node-worker
COPY worker.ts ./
COPY worker worker
RUN ln -s /key/worker.env .env
CMD ["node", "worker.ts"]

FROM docker.io/library/python:3.15-slim AS python-worker
WORKDIR /app
COPY requirements.txt ./
COPY vendor vendor
RUN pip install --no-cache-dir vendor/kalam_link-*.whl --requirement requirements.txt
COPY worker.py ./
COPY assistant assistant
RUN ln -s /key/worker.env .env
CMD ["python", "worker.py"]
