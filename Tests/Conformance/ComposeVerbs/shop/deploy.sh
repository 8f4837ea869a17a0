#!/bin/sh
# Deploys a new version with a migration, and keeps the old one if the migration fails.
set -eu
compose() { docker-compose -f compose.yaml --ansi never "$@"; }

compose config -q
compose up -d --wait --wait-timeout 60 --remove-orphans
before=$(compose ps -q db)

export VERSION=2
if compose run --rm -T -e MIGRATION='alter table missing add price' migrate; then
    exit 1
fi
echo "after a failed migration: version $(compose exec -T web cat /version)"

compose run --rm -T -e MIGRATION='alter table orders add price' migrate
compose up -d --no-deps --no-build web
echo "after the deployment: version $(compose exec -T web cat /version)"
[ "$(compose ps -q db)" = "$before" ] && echo "the database wasn't replaced"
compose exec -T db sqlite3 /data/shop.db .schema
until compose logs --no-color web | grep -q 'version 2'; do sleep 1; done
compose logs --no-color --tail=10 web
compose kill -s SIGHUP web
until compose logs --no-log-prefix web | grep reloaded; do sleep 1; done
compose down -v
