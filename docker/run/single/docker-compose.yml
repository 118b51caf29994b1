# Show the root password:  docker exec kalamdb cat /data/root-credential
# Open a SQL shell:        docker exec -it kalamdb kalam
#
# Save the root password, because backups lack that file. To back up and restore, see docs/operations/runbooks/containers.md.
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
      - KALAMDB_BACKUP_DIRECTORY=/backups
      - KALAMDB_BACKUP_CONTINUOUS=${KALAMDB_BACKUP_CONTINUOUS:-true}
    volumes:
      - data:/data
      # A directory on another disk keeps the backups when this disk fails, and after `docker compose down --volumes`.
      - ${KALAMDB_BACKUP_VOLUME:-backups}:/backups
    read_only: true
    tmpfs:
      - /tmp
    cap_drop:
      - ALL
    security_opt:
      - no-new-privileges:true
    restart: unless-stopped

volumes:
  backups:
  data:
