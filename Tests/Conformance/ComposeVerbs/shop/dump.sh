#!/bin/sh
# A nightly job: dumps the database if it runs, and copies its file from the stopped service as well.
set -eu
docker-compose up -d --wait db
docker-compose exec -T db sqlite3 /data/shop.db "insert into orders values ('tea'), ('milk')"

docker-compose ps --services --filter status=running | grep -qx db
docker-compose exec -T -u 0 -w /data db sqlite3 shop.db .dump | gzip >dump.sql.gz
gunzip <dump.sql.gz

docker-compose stop -t 5 db
docker-compose exec -T db true || echo "a stopped service can't be entered: $?"
mkdir cold
docker-compose cp db:/data/shop.db cold/
docker-compose start db
sqlite3 cold/shop.db 'select item from orders'
docker-compose down --volumes
