# Runs the server, the worker and the site behind TLS. README.md lists the variables of .env.
x-kalamdb: &kalamdb
  image: ${KALAMDB_IMAGE:-ghcr.invalid/owner/kalamdb:latest}
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]

services:
  kalamdb:
    <<: *kalamdb
    command: [--config, /project/server.toml]
    environment:
      KALAMDB_ROOT_PASSWORD: ${ROOT_PASSWORD:?}
      KALAMDB_ACCOUNTS_LINK_URL: https://${DOMAIN:?}/
      KALAMDB_SECURITY_ALLOWED_ORIGINS: https://${DOMAIN:?}
      KALAMDB_MAIL_SMTP_URL: ${SMTP_URL:?}
      KALAMDB_MAIL_FROM: ${MAIL_FROM:?}
      # Docker's networks. Other hosts reach the server only through the proxy.
      KALAMDB_SERVER_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
      KALAMDB_BACKUP_DIRECTORY: /backups
      KALAMDB_BACKUP_CONTINUOUS: ${KALAMDB_BACKUP_CONTINUOUS:-true}
    # The Admin UI, for an SSH tunnel.
    ports: ["127.0.0.1:8080:8080"]
    volumes:
      - data:/data
      - ${KALAMDB_BACKUP_VOLUME:-backups}:/backups
      - ./server.toml:/project/server.toml:ro
    restart: unless-stopped

  setup:
    <<: *kalamdb
    entrypoint: [sh, /project/setup.sh, /project/migrations, /mnt/worker.env]
    environment:
      KALAM_URL: http://kalamdb:8080
      KALAM_USER: root
      KALAM_PASSWORD: ${ROOT_PASSWORD:?}
    volumes:
      - setup:/data
      - key:/mnt
      - ./deploy/setup.sh:/project/setup.sh:ro
      - ./migrations:/project/migrations:ro
    healthcheck: { disable: true }
    depends_on:
      kalamdb: { condition: service_healthy }

  worker:
    build: { context: ., dockerfile: deploy/Dockerfile, target: node-worker }
    # The account of the KalamDB image, which owns the key.
    user: "10001"
    environment:
      - KALAM_URL=http://kalamdb:8080
      - MODEL
      - MODEL_API_KEY
      - MODEL_BASE_URL
      - OPENAI_API_KEY
      - OPENAI_BASE_URL
      - OPENAI_MODEL
      - OPENAI_EMBEDDING_MODEL
      - PROMPT_CHARACTERS
    volumes: ["key:/key:ro"]
    depends_on:
      setup: { condition: service_completed_successfully }
    stop_grace_period: 1m
    restart: unless-stopped

  site:
    build: { context: ., dockerfile: deploy/Dockerfile, target: site }
    environment: [DOMAIN]
    ports: ["80:80", "443:443"]
    volumes: ["certificates:/data"]
    restart: unless-stopped

volumes:
  backups:
  certificates:
  data:
  key:
  setup:
