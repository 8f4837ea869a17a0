#!/bin/sh
# A CI job with its own project name: collects status, logs and files, and cleans up by that name alone.
set -eu
cat >compose.override.yaml <<'END'
services:
  db: {container_name: the-database, labels: {tier: data}}
  web_2: {extends: {file: compose.yaml, service: web}, profiles: [extra]}
END
compose() { docker-compose -p job_7 "$@"; }

docker-compose -p Job7 up -d db || echo "a name with a capital: $?"
started=$(date -Iseconds)
compose up -d --wait web_2
compose ps --format 'table {{.Name}}\t{{.Service}}\t{{.State}}' | tr -s ' '
compose ps --format '{{json .Name}} {{.Networks}} {{.Mounts}} {{.Command}}'
compose ps --format '{{.Labels}}' db | tr , '\n' | grep -e ^tier= -e '\.service=' | sort
until compose logs --since "$started" web_2 | grep version; do sleep 1; done
TZ=Asia/Tokyo compose logs --since "$(TZ=Asia/Tokyo date -d '1 hour ago' +%FT%H:%M)" web_2

compose cp db:/data - | tar -t
mkdir saved
echo "the file stays" >saved/data
compose cp db:/data saved || cat saved/data
compose cp db:/data saved/data || cat saved/data
compose cp db:/data/shop.db/ saved || ls saved

# Without -f, the project's name also selects the services of other profiles, and those that have left the file.
compose stop
compose ps -a --format '{{.Service}} {{.State}}'
compose start
compose restart unknown || echo "an unknown service: $?"
mv compose.override.yaml unused
COMPOSE_PROJECT_NAME=job_7 docker-compose exec -T web_2 sh -c 'echo "an orphan can be entered"'
echo 'broken: [' >compose.override.yaml
compose ps --services | sort
rm compose.override.yaml
compose down -v
echo "left: $(compose ps -aq)$(compose volumes -q)"
