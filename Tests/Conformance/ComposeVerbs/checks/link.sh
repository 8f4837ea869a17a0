#!/bin/bash
# The link `docker` serves exec, cp and logs for mesh's containers, and refuses other commands that name them.
# Routes: lone three ssh
# shellcheck disable=SC2016
cat >compose.yaml <<'END'
services:
  db: {image: "verbs:1", command: [sh, -c, "echo ready; sleep 9999"], volumes: [data:/data, other:/other]}
  web_app: {image: "verbs:1", command: [sleep, "9999"], container_name: link-front}
volumes: {data: {}, other: {name: link-own-name}}
END
dc up -d
id=$(dc ps -q db)
for name in link-db-1 link_db_1 "$id" "${id:0:12}" link-front; do same 1 docker exec "$name" cat /version; done
same "33 /bin x" docker container exec -u 33 -w /bin -e A=x link-db-1 sh -c 'echo "$(id -u) $PWD $A"'
echo row | docker exec -i "$id" sh -c 'cat >/data/row'
echo unread | same "" docker exec "$id" cat
docker exec link-db-1 sh -c 'exit 3' || same 3 echo $?
for count in 1 999999; do refused "No space left" sh -c "timeout 60 docker exec link-db-1 busybox seq $count >/dev/full"; done
docker cp "$id:/data/row" copied
docker cp copied link-front:/copied
same row docker exec link-front cat /copied
same ready docker logs --tail 1 link-db-1

refused "use mesh compose -p link stop db" docker stop link-db-1
refused "use mesh compose -p link rm -fs web_app" docker container rm -f link-front
refused "container of mesh" docker inspect -f '{{.State.Status}}' "$id"
refused "container of mesh" docker ps -qf name=^/link-db
refused "project of mesh" docker ps --filter label=com.docker.compose.project=link
refused "mesh volume remove link/data" docker volume rm link_data
for option in -vlink_data:/v --volume=link-own-name:/v --mount=type=volume,src=link_data,dst=/v --volumes-from=link-db-1; do
    refused "of mesh" docker run --rm -it "$option" busybox true
done

project tools "volumes: ['data:/data:ro']"
(cd tools && refused "volume of the project link" dc run --rm -v link_data:/v db true)
sed -i 's/data: {}/data: {external: true, name: link_data}/' tools/compose.yaml
(cd tools && refused "volume of the project link" dc up -d)

# Everything else reaches the next docker on the PATH, with its arguments unchanged.
mkdir next && printf '#!/bin/sh\nprintf "<%%s>" "$@"\n' >next/docker && chmod +x next/docker
PATH=$STAGE/links:$PWD/next:$PATH
same "<build><-t><link-db-1><a b>" docker build -t link-db-1 'a b'
same "<exec><other><cat><link-db-1>" docker exec other cat link-db-1
same "<run><-v><data:/v><busybox><-v><link_data:/v>" docker run -v data:/v busybox -v link_data:/v
same "<stop><link-db-1>" env MESH_LINKS=off docker stop link-db-1
dc down -v
