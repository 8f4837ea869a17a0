#!/bin/bash
# The projects of an earlier release keep their data and their namespaces.
# Routes: lone
# shellcheck disable=SC2153
own_host
earlier() { PATH=$RELEASE:$PATH mesh "$@"; }
# begin DIRECTORY ROW: starts a project with the earlier release, and saves a row.
begin() { (cd "$1" && earlier up -d && earlier exec db sh -c "echo $2 >/data/row"); }
earlier image import "$STAGE/verbs-1" verbs:1
for directory in {a,b,c,d,e}/releases/{1,2,3} my_app my-app templates shop; do
    case $directory in */releases/*) directory=${directory%/*}/${directory:0:1}${directory##*/} ;; esac
    project "$directory"
done
project templates "volumes: [./data:/data]"
mkdir linked shop/staging
ln -s ../templates/compose.yaml linked/compose.yaml
printf 'COMPOSE_FILE=../compose.yaml\nCOMPOSE_PROJECT_NAME=staging\n' >shop/staging/.env
ln -s releases/a1 a/current && begin a/current a
ln -s releases/b1 b/live && begin b/live b && (cd b/live && earlier down)
for release in c1 c2; do ln -sfn releases/$release c/active && begin c/active $release; done
ln -s releases/d1 d/current && begin d/current d
ln -s releases/e1 e/current && begin e/current e
project crm-1.0 && project crm-1.1 && ln -s crm-1.0 crm && begin crm crm
begin my_app underscore
begin linked file
begin shop/staging shop

(cd a/current && says "a1/db: running, nothing changed" dc up -d && same a saved && dc down)
ln -sfn releases/a2 a/current
(cd a/current && dc up -d && same a saved && same a mesh exec a1/db cat /data/row && same a saved -p a1)
same a docker exec current-db-1 cat /data/row
(cd d/current && dc up -d && same d saved)
refused "may mean any of" docker exec current-db-1 true
same d docker exec d1-db-1 cat /data/row

# The link moves while the project runs, and beside other projects whose links are called `current`.
ln -sfn releases/e2 e/current
(cd e/current && same e saved && dc up -d && same e saved && same a mesh exec a1/db cat /data/row)

ln -sfn crm-1.1 crm && (cd crm && refused "created it as crm-1" dc up -d)
ln -sfn crm-1.0 crm && (cd crm && dc down)
ln -sfn crm-1.1 crm && (cd crm && dc up -d && same crm saved)

ln -sfn releases/b2 b/live
(cd b/live && dc up -d && same b saved)

ln -sfn releases/c3 c/active
(cd c/active && refused "c1, c2" dc up -d && refused "c1, c2" dc down -v && same c1 saved -p c1)
# Once a command has seen the link lead to one of the projects, the link keeps meaning that project.
ln -sfn releases/c2 c/active && (cd c/active && same c2 saved)
ln -sfn releases/c3 c/active && (cd c/active && dc up -d && same c2 saved && same c1 saved -p c1)

(cd my-app && dc down -v && dc up -d && same none saved && dc down -v)
(cd my_app && dc up -d && same underscore mesh exec my-app/db cat /data/row)
(cd linked && dc up -d && same file saved)
(cd shop/staging && refused "-p shop" dc up -d && same shop saved -p shop)
mesh rm 'a1/*' 'b1/*' 'c1/*' 'c2/*' 'd1/*' 'e1/*' 'crm-1-0/*' 'my-app/*' 'templates/*' 'shop/*'
