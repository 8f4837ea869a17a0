# An application with a mesh sidecar, for docker compose. It is shop/web in the domain, accepts shop/client, and calls shop/db.
# See docs/guides/containers.md.
x-restricted: &restricted
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

services:
  # Holds the network namespace, like a Pod's pause container. If the application held it, each restart of the application
  # would leave the sidecar in the old, disconnected namespace. The application's `ports` and `networks` belong here.
  network:
    <<: *restricted
    image: registry.example/mesh
    entrypoint: [sleep, infinity]
    stop_signal: SIGKILL
    # The first --call is at 127.0.0.2, the second at 127.0.0.3, and so on.
    extra_hosts: ["db:127.0.0.2"]

  mesh:
    <<: *restricted
    image: registry.example/mesh
    command: --name shop/web --serve 8080 --accept client --call db:5432 --metrics-port 9464 --records-kept 8MiB
    network_mode: service:network
    stop_grace_period: 30s
    # The sidecar sees a replaced token only if the whole directory is mounted.
    volumes: ["./secrets/mesh:/run/secrets:ro"]
    tmpfs: ["/mesh:mode=1777"]
    healthcheck:
      test: [CMD, mesh-launch, --ready]
      interval: 5s
      timeout: 5s
      start_period: 30s

  # Your application. It listens on 127.0.0.1:8080, and connects to db:5432.
  app:
    image: registry.example/web
    network_mode: service:network
    restart: unless-stopped
    # The application starts after the sidecar and stops before it, so that its first and last calls work.
    depends_on:
      mesh: {condition: service_healthy}
