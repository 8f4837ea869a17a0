#!/bin/sh
# Restores a dump into an empty volume, and then a database file into a stopped service.
set -eu
orders() { docker-compose exec -T db sqlite3 /data/shop.db 'select group_concat(item) from orders'; }
docker-compose up -d --wait
docker-compose exec -T db sqlite3 /data/shop.db "insert into orders values ('damaged')"

docker-compose down -v --remove-orphans
docker-compose up -d --wait db
echo "after down -v: [$(orders)]"
printf '%s\n' "insert into orders values ('tea');" "insert into orders values ('milk');" |
    docker-compose exec -T db sqlite3 /data/shop.db
echo "from the dump: [$(orders)]"

sqlite3 saved.db "create table orders (item); insert into orders values ('saved')"
docker-compose stop
docker-compose cp saved.db db:/data/shop.db
docker-compose up -d --wait
echo "from the file: [$(orders)]"
docker-compose run --rm -T --no-deps --entrypoint sqlite3 web /data/shop.db 'select count(*) from orders'
docker-compose down -v
