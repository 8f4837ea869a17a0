#!/bin/bash
# A stopped project starts on a restored or an empty bind, and a service that can't start ends the wait of its dependents.
# Routes: lone three
project . "volumes: [./pg:/data]"
sed -i "2a\\  app: {$IDLE, depends_on: [db]}" compose.yaml
dc up -d
save backed-up
tar czf backup.tgz pg
save later
dc stop
mv pg pg.bad
tar xzf backup.tgz
dc start
same backed-up saved

dc down -v
rm -rf pg
dc create
dc start db
same none saved

dc up -d
save again
mv pg pg.gone
refused "app waits for restore/db, which cannot start" dc restart
dc down
