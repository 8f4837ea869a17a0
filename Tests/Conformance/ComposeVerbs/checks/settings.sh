#!/bin/bash
# Each setting in docs/reference/docker-settings.md has the result that its table states.
# Routes: lone
# shellcheck disable=SC2013,SC2016
listed() { sed -n "/^## $1/,/^## /p" "$CHECKOUT/docs/reference/docker-settings.md" | cut -s -d'|' -f2 | grep -o '`[^`]*`' | tr -d '`'; }
export DOCKER_CONFIG=$PWD/docker
mkdir docker
project .
dc up -d
save kept

for setting in $(listed Refused); do
    refused "nothing was changed" env "$setting" docker compose up -d --force-recreate -V
    [[ $setting != DOCKER_@(HOST|CONTEXT)=* ]] || refused "nothing was changed" env "$setting" docker compose down -v
done
for value in 0 1; do (
    keys='"auths": {}'
    for name in $(listed Ignored); do
        if [[ $name == *[a-z]* ]]; then keys+=", \"$name\": \"$value\""; else export "$name=$value"; fi
    done
    echo "{$keys}" >docker/config.json
    says "settings/db: running, nothing changed" dc up -d
); done
same kept saved

# The binary of compose has its variables as text, sometimes followed by a letter of the next text.
names=$(for table in Followed Refused Ignored; do listed $table; done | cut -d= -f1)
if [ -e "$REAL_COMPOSE" ]; then
    for found in $(grep -aoE 'COMPOSE_[A-Z_]{3,}' "$REAL_COMPOSE" | sed 's/\(.\)COMPOSE_/\1 COMPOSE_/g'); do
        grep -qxE "$found|${found%?}" <<<"$names" || { echo "FAILED: no table has $found" && exit 1; }
    done
fi

name() { dc "$@" config --format json | python3 -c 'import json, sys; print(json.load(sys.stdin)["name"])'; }
for name in $(listed Followed); do (
    case $name in
    DOCKER_HOST) DOCKER_HOST=unix:///run/user/1000/docker.sock same kept saved ;;
    DOCKER_CONTEXT) DOCKER_CONTEXT=default same kept saved ;;
    currentContext | DOCKER_CONFIG)
        mkdir -p remote && echo '{"currentContext": "gone"}' >remote/config.json
        DOCKER_CONFIG=$PWD/remote refused gone dc down -v
        ;;
    proxies)
        echo '{"proxies": {"default": {"httpProxy": "http://proxy.test:3128"}}}' >docker/config.json
        same http://proxy.test:3128 dc run --rm -T db sh -c 'echo $http_proxy'
        rm docker/config.json
        ;;
    # These need a registry. UpdateAccessTests covers the logins and proxies.
    auths | credsStore | credHelpers | DOCKER_AUTH_CONFIG | *_PROXY) ;;
    COMPOSE_PROJECT_NAME) COMPOSE_PROJECT_NAME=settings-other dc down -v ;;
    COMPOSE_FILE | COMPOSE_PATH_SEPARATOR)
        echo "name: second" >second.yaml
        COMPOSE_FILE=compose.yaml,second.yaml COMPOSE_PATH_SEPARATOR=, same second name
        ;;
    COMPOSE_ENV_FILES) echo COMPOSE_PROJECT_NAME=tested >test.env && COMPOSE_ENV_FILES=test.env same tested name ;;
    COMPOSE_DISABLE_ENV_FILE)
        echo COMPOSE_PROJECT_NAME=unread >.env
        COMPOSE_DISABLE_ENV_FILE=true same settings name
        rm .env
        ;;
    COMPOSE_PROFILES)
        echo "services: {one: {$IDLE, profiles: [one]}, two: {$IDLE, profiles: [two]}}" >profiles.yaml
        COMPOSE_PROFILES=one same one dc -f profiles.yaml config --services
        COMPOSE_PROFILES=one same two dc -f profiles.yaml --profile two config --services
        ;;
    COMPOSE_REMOVE_ORPHANS)
        echo "services: {orphan: {$IDLE}}" >orphan.yaml
        dc -f compose.yaml -f orphan.yaml up -d
        COMPOSE_REMOVE_ORPHANS=1 dc up -d
        same db dc -p settings ps --services
        ;;
    *) echo "FAILED: $name has no check" && exit 1 ;;
    esac
); done
same kept saved
dc down -v
