# A small application for the scripts beside this file. Its database is an SQLite file in a volume.
x-application: &application
  image: shop:${VERSION:-1}
  pull_policy: never
  volumes: [data:/data]

services:
  db:
    <<: *application
    image: shop:1
    command: [sh, -c, 'trap "exit 0" TERM; sqlite3 /data/shop.db "create table if not exists orders (item)"; sleep 9999 & wait']
    healthcheck:
      test: [CMD, sqlite3, /data/shop.db, select count(*) from orders]
      interval: 500ms
  migrate:
    <<: *application
    profiles: [tools]
    command: [sh, -c, 'sqlite3 /data/shop.db "$$MIGRATION"']
    depends_on:
      db: {condition: service_healthy}
  web:
    <<: *application
    command: [sh, -c, 'trap "exit 0" TERM; trap "echo reloaded" HUP; echo "serving version $$(cat /version)"; while :; do sleep 9999 & wait; done']
    depends_on:
      db: {condition: service_healthy}
  worker:
    image: shop:1
    pull_policy: never
    command: [sh, -c, 'trap "exit 0" TERM; sleep 9999 & wait']
  tests:
    <<: *application
    profiles: [tests]
    command: [sh, -c, 'echo testing; sleep 1; [ "$$(sqlite3 /data/shop.db "select count(*) from orders")" = "${EXPECTED:-0}" ] || exit 3']
    depends_on: [web]

volumes:
  data:
