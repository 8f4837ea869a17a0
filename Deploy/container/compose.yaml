# An application with a mesh sidecar, for docker compose. It is shop/web in the domain, accepts shop/client, and calls shop/db.
# See docs/guides/containers.md.
x-restricted: &restricted
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

services:
  # Holds the network namespace, like a Pod's pause container. If the application held it, each restart of the application
  # would leave the sidecar in the old, disconnected namespace.
  network:
    <<: *restricted
    image: registry.example/mesh
    entrypoint: [sleep, infinity]
    stop_signal: SIGKILL
    extra_hosts: ["db:127.0.0.2"]

  # Your application. It listens on 127.0.0.1:8080, and connects to db:5432.
  app:
    <<: *restricted
    image: registry.example/web
    network_mode: service:network

  mesh:
    <<: *restricted
    image: registry.example/mesh
    command: >-
      --name shop/web --serve 8080 --accept client
      --call db:5432 --publish 127.0.0.2:5432:db:5432
    network_mode: service:network
    # Compose stops the sidecar first, so connections drain while the application still runs.
    depends_on: [app]
    stop_grace_period: 30s
    secrets: [mesh-token]
    tmpfs: ["/mesh:mode=1777"]
    healthcheck:
      test: [CMD, mesh-launch, --ready]
      interval: 5s
      timeout: 5s
      start_period: 30s

secrets:
  # Compose mounts the file with its owner and mode, and the sidecar runs as user 7400.
  # Give the file mode 0644, and protect it by mode 0700 on the directory.
  mesh-token:
    file: secrets/mesh-token
