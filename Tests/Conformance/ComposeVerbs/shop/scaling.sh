#!/bin/sh
# Scales the workers up for a batch, gives each a file, and scales them down again.
set -eu
docker-compose up -d --scale worker=3 worker
echo "$(docker-compose ps -q worker | wc -l) workers"
first=$(docker-compose ps -q worker | head -n 1)

echo batch >job
docker-compose cp job worker:/job
for index in 1 2 3; do docker-compose exec -T --index "$index" worker cat /job; done
docker-compose ps --format json worker | grep -o '"Name":"[^"]*' | sed 's/.*-worker/worker/'

docker-compose scale worker=1
[ "$(docker-compose ps -q worker)" = "$first" ] && echo "the first worker kept running"
docker-compose up -d --force-recreate worker
docker-compose exec -T worker cat /job || echo "a new container has no job"
docker-compose rm -fs worker >/dev/null
docker-compose ps --services
docker-compose down
