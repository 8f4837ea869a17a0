#!/bin/sh
# The sqlite3 of the image `shop`. The health check reads the database at any time, so other statements have to wait for its lock.
exec /libexec/sqlite3 -cmd '.timeout 60000' "$@"
