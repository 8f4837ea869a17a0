# A guestbook that outlives its host. In this directory:
#
#   mesh apply --invite 2              and on two more machines: mesh join TOKEN
#   curl -d Ada localhost:8080         signs the book, on any of the three
#   curl localhost:8080                reads it
services:
  web:
    image: busybox
    command: [httpd, -f, -p, "80", -h, /www]
    stop_signal: SIGKILL
    ports: ["8080:80"]
    configs: [{source: page, target: /www/cgi-bin/index.cgi, mode: 0755}]
    volumes: [data:/data]
    # Another host keeps a copy of the volume, and starts the service from it if this one is lost.
    x-mesh: {takeover: yes}

volumes:
  data:

configs:
  page:
    content: |
      #!/bin/sh
      [ "$$REQUEST_METHOD" = POST ] && echo "$$(head -c 100)" >>/data/guests
      printf 'Content-Type: text/plain\r\n\r\n'
      echo "Guests: $$(cat /data/guests 2>/dev/null | paste -s -d ' ')"
