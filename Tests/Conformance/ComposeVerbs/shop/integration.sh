#!/bin/sh
# A CI job: runs the tests in a project of its own, returns their exit code, and always cleans up.
set -u
compose() { docker-compose -p "ci$$" --profile tests "$@"; }

for EXPECTED in 0 5; do
    export EXPECTED
    compose up --quiet-pull --abort-on-container-exit --exit-code-from tests tests >output
    echo "expecting $EXPECTED orders: exit code $?"
    grep -o 'tests-1 *| testing' output
    compose ps -a --format '{{.Service}} {{.State}} {{.ExitCode}}'
    compose down -v --remove-orphans --timeout 5
done
echo "left: [$(compose ps -aq)] [$(compose volumes -q)]"
