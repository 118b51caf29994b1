# Show the root password:  docker exec kalamdb cat /data/root-credential
# Open a SQL shell:        docker exec -it kalamdb kalam
name: kalamdb

services:
  kalamdb:
    container_name: kalamdb
    image: ghcr.invalid/owner/kalamdb:${KALAMDB_VERSION:-latest}
    pull_policy: missing
    # Used by `docker compose up --build` in a clone of the repository.
    build:
      context: ../../..
      target: kalamdb
    ports:
      - ${KALAMDB_LISTEN:-127.0.0.1:8080}:8080
    environment:
      # If these two are unset, the server generates random values on first start and stores them in the volume.
      - KALAMDB_ROOT_PASSWORD
      - KALAMDB_JWT_SECRET
      # A JSON array of OIDC providers.
      - KALAMDB_OIDC_PROVIDERS
      - KALAMDB_SECURITY_ALLOWED_ORIGINS=${KALAMDB_SECURITY_ALLOWED_ORIGINS:-http://localhost:*,http://127.0.0.1:*}
    volumes:
      - data:/data
    read_only: true
    tmpfs:
      - /tmp
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    restart: unless-stopped

volumes:
  data:
