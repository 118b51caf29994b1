# A cluster of three nodes on one machine. See docs/operations/cluster.md.
#
# Start the cluster:       echo "KALAMDB_JWT_SECRET=$(openssl rand -hex 32)" >>.env; docker compose up -d --wait
# Show the root password:  docker exec kalamdb-1 cat /data/root-credential
# Open a SQL shell:        docker exec -it kalamdb-1 kalam
#
# In a clone of the repository, add --build after `up`.
# Save the root password, because backups lack that file. To back up and restore, see docs/operations/runbooks/containers.md.
name: kalamdb-cluster

# The image's health check requests /readyz, so a node is healthy while it is in contact with a majority.
x-node: &node
  image: ghcr.invalid/owner/kalamdb:${KALAMDB_VERSION:-latest}
  # The first node pulls or builds the image for all nodes.
  pull_policy: never
  read_only: true
  tmpfs:
    - /tmp
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  restart: unless-stopped

# Set KALAMDB_CLUSTER_SECRET or KALAMDB_JWT_SECRET to a random string of at least 32 bytes. If neither is set, the nodes exit.
x-environment: &environment
  KALAMDB_CLUSTER_SECRET: ${KALAMDB_CLUSTER_SECRET:-${KALAMDB_JWT_SECRET:-}}
  KALAMDB_CLUSTER_PEERS: ${KALAMDB_CLUSTER_PEERS:-kalamdb-1:9188,kalamdb-2:9188,kalamdb-3:9188}
  KALAMDB_CLUSTER_LISTEN: 0.0.0.0:9188
  # If these two are unset, the first node generates random values when it forms the cluster.
  KALAMDB_ROOT_PASSWORD:
  KALAMDB_JWT_SECRET:
  # A JSON array of OIDC providers.
  KALAMDB_OIDC_PROVIDERS:
  KALAMDB_SECURITY_ALLOWED_ORIGINS: ${KALAMDB_SECURITY_ALLOWED_ORIGINS:-http://localhost:*,http://127.0.0.1:*}
  KALAMDB_BACKUP_DIRECTORY: /backups
  # A split cluster rejects continuous backups.
  KALAMDB_BACKUP_CONTINUOUS: ${KALAMDB_BACKUP_CONTINUOUS:-false}

# All nodes need the same directory, because any of them can lead. A directory on another disk keeps the backups when this
# disk fails, and after `docker compose down --volumes`.
x-backups: &backups ${KALAMDB_BACKUP_VOLUME:-backups}:/backups

services:
  kalamdb-1:
    <<: *node
    container_name: kalamdb-1
    pull_policy: missing
    # Used by `docker compose up --build` in a clone of the repository.
    build:
      context: ../../..
      target: kalamdb
    ports:
      - 127.0.0.1:8081:8080
    environment:
      <<: *environment
      KALAMDB_CLUSTER_ADDRESS: kalamdb-1:9188
      KALAMDB_CLUSTER_API_ADDRESS: http://127.0.0.1:8081
    volumes:
      - data-1:/data
      - *backups

  kalamdb-2:
    <<: *node
    container_name: kalamdb-2
    ports:
      - 127.0.0.1:8082:8080
    environment:
      <<: *environment
      KALAMDB_CLUSTER_ADDRESS: kalamdb-2:9188
      KALAMDB_CLUSTER_API_ADDRESS: http://127.0.0.1:8082
    volumes:
      - data-2:/data
      - *backups

  kalamdb-3:
    <<: *node
    container_name: kalamdb-3
    ports:
      - 127.0.0.1:8083:8080
    environment:
      <<: *environment
      KALAMDB_CLUSTER_ADDRESS: kalamdb-3:9188
      KALAMDB_CLUSTER_API_ADDRESS: http://127.0.0.1:8083
    volumes:
      - data-3:/data
      - *backups

volumes:
  backups:
  data-1:
  data-2:
  data-3:
