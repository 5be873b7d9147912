# The service with a PostgreSQL of its own, on one machine:
#   docker load -i approval-authority-VERSION-x86_64-image.tar
#   deploy/compose/make-secrets && docker compose -f deploy/compose.yaml up --wait

x-hardened: &hardened
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-authority: &authority
  <<: *hardened
  image: approval-authority
  volumes: ["./compose/config:/etc/approval-authority:ro"]
  networks: [database, callers]

services:
  postgres:
    <<: *hardened
    image: postgres:17.6-bookworm
    user: "999:999"                   # postgres, in this image
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
    secrets:
      - postgres_password
      - source: roles.sql             # run once, when the data's volume is new
        target: /docker-entrypoint-initdb.d/roles.sql
    volumes: ["data:/var/lib/postgresql/data"]
    tmpfs: ["/run/postgresql:uid=999,gid=999,mode=0775", /tmp]
    networks: [database]
    healthcheck:
      # Over TCP: while roles.sql is run, the server listens on its socket alone.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 2s
      timeout: 3s
      retries: 30
    restart: unless-stopped
    stop_grace_period: 60s

  migrate:
    <<: *authority
    command: [migrate]
    environment:
      APPROVAL_AUTHORITY_DATABASE__URL_FILE: /run/secrets/owner_url
    secrets: [owner_url]
    networks: [database]
    healthcheck: {disable: true}
    depends_on:
      postgres: {condition: service_healthy}

  serve:
    <<: *authority
    command: [serve]
    environment:
      APPROVAL_AUTHORITY_DATABASE__URL_FILE: /run/secrets/service_url
      APPROVAL_AUTHORITY_PROXY__REDACTION_KEY_FILE: /run/secrets/redaction_key
    secrets: [service_url, redaction_key]
    ports: ["127.0.0.1:50051:50051"]
    healthcheck:
      test: [CMD, /usr/local/bin/approval-authority, health]
      interval: 10s
      timeout: 5s
      start_period: 30s
    depends_on:
      migrate: {condition: service_completed_successfully}
    restart: unless-stopped
    stop_grace_period: 20s            # longer than server.drain_grace

networks:
  database: {internal: true}
  callers: {}

volumes:
  data: {}

secrets:
  postgres_password: {file: ./compose/secrets/postgres_password}
  roles.sql: {file: ./compose/secrets/roles.sql}
  owner_url: {file: ./compose/secrets/owner_url}
  service_url: {file: ./compose/secrets/service_url}
  redaction_key: {file: ./compose/secrets/redaction_key}
