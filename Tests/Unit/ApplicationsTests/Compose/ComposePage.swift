import Applications

/// docs/COMPOSE.md: its own words, and the table of keys.
enum ComposePage {
    static var text: String { beginning + asWritten + otherwise + withoutEffect + refused }

    private static let beginning = """
        # Compose files

        `mesh apply` runs the compose file in the current directory unchanged. Each service gets its own sidecar and identity.

        ```sh
        mesh plan                    # shows how each line is handled; nothing runs yet
        mesh apply                   # or: mesh apply compose.yaml -f more.yaml --profile debug --env-file prod.env
        mesh ps                      # and mesh logs shop/web
        mesh run web ./manage migrate
        mesh rm compose.yaml         # ends all of them, on all hosts; volumes stay
        ```

        [`mesh up`, `down` and others](ARRIVING.md#commands-of-docker-compose) work as in docker compose.
        mesh refuses a line that it can't follow, suggests an alternative, and changes nothing. It lists all differences in
        behaviour. `mesh plan --json` prints the same for programs, and exits with 2 if a line is refused.

        | | |
        | --- | --- |
        | files | `compose.yaml`, `compose.yml`, `docker-compose.yml` or `.yaml` with its override; several files, `include`, `extends`, `COMPOSE_FILE` |
        | variables | of the shell, then of `.env`: `${NAME}`, `${NAME:-default}`, `${NAME:?message}`, `${NAME:+other}`; `$$` is a plain `$` |
        | names | the project is a namespace, named after its directory: `shop/web`. Services find each other as `web`, and by `container_name`, `hostname`, aliases and links. A project can't be called `mesh`, which is mesh's own namespace |
        | access | services that share a network can call each other on every port; others can't |
        | outside | `public` and `lan`, except for services whose networks are all `internal` |
        | images | pulled if they are missing, and [built](IMAGES.md#building) by `buildah`; `mesh apply --build` rebuilds, and `--pull` does both |
        | volumes | `mesh volume list`, `backup shop/data data.tar.gz`, `restore shop/data data.tar.gz`, `remove`; [copies and moves](DATA.md) |

        ## Differences from docker compose

        Variables, `.env`, commands of one text, overrides, `include` and `extends` are read as docker compose 5.5 reads them, with
        these exceptions:

        | in the file | docker compose | here |
        | --- | --- | --- |
        | `1.10`, `022` or a date, without quotes | `1.1`, `18`, a timestamp | as it is typed |
        | `NAME= # note` in `.env` | `# note` | empty |
        | `command: a && b` | `a` alone | all words, with a note |
        | `environment: {NAME: }` in an included file | ignores that project's `.env` | takes it, as for `- NAME` |
        | `COMPOSE_PROJECT_NAME` below `volumes:`, for `My.App` | `myapp` | `My.App` |

        ## mesh's own keys

        `x-mesh` at a service takes the keys of [a workload's own file](CONFIGURATION.md). They override the values that
        mesh derives from the compose keys:

        ```yaml
        services:
          web:
            image: nginx:1.27
            x-mesh: {egress: ["api.example.com:443"], accepts: [shop/cart]}
          redis:
            image: redis:7
            x-mesh: {state: eventual}
          backup:
            image: backup
            restart: "no"
            x-mesh: {schedule: "0 3 * * *"}
        ```

        With `state: eventual` or `strong` no Redis is run: [mesh's own state](STATE.md) answers under the service's name, and
        all services that use it share it. With `schedule` a service runs at its times, as from cron.

        At the top of a file, `x-mesh` takes `copies`, `takeover` and `backup` for [each service with data](DATA.md), and `scratch`,
        `shared` and `local` with the sources of mounts. On a volume it takes the first three, for that volume's services. Other keys
        have no effect there. Neither has `x-mesh` below another key of a service, under a misspelt name, or as one text
        (`copies:2` without the blank). The file runs all the same, but `mesh plan` and `mesh apply` warn, and `mesh check` fails until
        it is mended. An anchor that services refer to is fine.

        ## The Docker API

        A service that mounts `docker.sock` or `podman.sock` finds mesh's own socket there, never an engine's. It shows the
        instances of the service's own project, on all hosts, as containers: `shop-web-1`, or by `container_name`.

        | request | answer |
        | --- | --- |
        | `ps`, `inspect` | state, health, image, ports, labels, and the address by which this service reaches the other. No variables, no arguments of commands and no mounts, since they may hold secrets. Labels are shown as they are |
        | `events` | `create`, `start`, `die`, `destroy` and `health_status`, within about a second, from the moment of the request on. A change of labels counts as a new container, and restarts no program |
        | `logs` | with `follow`, `tail`, `since`, `until` and `timestamps`. |
        | `stats` | processor time and memory: each second for containers on this host, every 5 s for the others. No traffic or disk figures |
        | `info`, `version`, `images`, `network ls` | the project's images, and one network. Every version of the API is accepted |
        | every request that writes; `cp`, `export`, `top`, volumes | 403; 404. So Watchtower and Portainer's buttons can't work: use `update:` and `mesh apply` |

        Logs and stats of containers on other hosts need an operator's key on the service's host, as `mesh logs` does.

        The socket lasts as long as its service runs, and takes 128 connections at once. Hosts of earlier releases have an empty directory
        in its place, and their `mesh restart` drops a service's labels until the next `mesh apply`. It is tested with docker 28's client, Python's `docker` and Traefik 3.7.

        ## Traefik

        A Traefik of the same project follows the services' labels, by the Docker API. Name the port by a label or by `expose`: an
        image's own ports are known only on hosts that have the image.

        A Traefik of another project doesn't see them. `mesh plan` then shows the Caddyfile that does the same by the services'
        names, for the most common labels: `Host`, `PathPrefix`, `stripprefix` and the port. It also prints the [`site:`](SITES.md)
        line by which mesh itself serves them, and `VIRTUAL_HOST`. A router whose middleware may ask for a login, such as `basicauth`, is
        closed in both: the Caddyfile answers 403, and the `site:` line is refused until you write a password into it.


        """

    private static func rows(_ isWanted: (ComposeKey.Fate) -> Bool) -> [ComposeKey.Line] {
        ComposeKey.lines.filter { isWanted($0.key.fate) }
    }

    /// `services.*.` goes without saying.
    private static func short(_ path: String) -> String {
        "`" + (path.hasPrefix("services.*.") ? String(path.dropFirst("services.*.".count)) : path) + "`"
    }

    private static var asWritten: String {
        let lines = rows { $0 == .asWritten }
        let told = lines.filter { !$0.key.explanation.isEmpty }
        return
            "## As written\n\nKeys of a service are listed without the prefix `services.*.`.\n\n| key | |\n| --- | --- |\n"
            + told.map { "| \(short($0.path)) | \($0.key.explanation) |\n" }.joined()
            + "\nAlso "
            + lines.filter { $0.key.explanation.isEmpty }.map { short($0.path) }.joined(separator: ", ")
            + ".\n\n"
    }

    private static var otherwise: String {
        var text = "## With a difference\n\n| key | how |\n| --- | --- |\n"
        for line in rows({ if case .otherwise = $0 { true } else { false } }) {
            if case .otherwise(let how) = line.key.fate { text += "| \(short(line.path)) | \(how) |\n" }
        }
        return text
            + "| `docker.sock` and `podman.sock` in `volumes` | [mesh's Docker API](#the-docker-api) answers there. "
            + "The sockets of containerd and CRI-O are left out |\n"
            + "| `/run/dbus`, `/run/systemd` and similar paths in `volumes` | left out: their sockets lead around the sidecar. "
            + "`x-mesh: {sockets: [PATH]}` lets the program have one |\n\n"
    }

    private static var withoutEffect: String {
        var text = "## Without effect\n\n| keys | why |\n| --- | --- |\n"
        for kind in ComposeKey.Idleness.allCases {
            let lines = rows { $0 == .withoutEffect(kind) }
            text += "| \(lines.map { short($0.path) }.joined(separator: ", ")) | \(kind.text) |\n"
        }
        return text + "\n"
    }

    private static var refused: String {
        var reasons: [(what: String, fix: String, paths: [String])] = []
        for line in rows({ if case .refused = $0 { true } else { false } }) {
            guard case .refused(let what, let fix) = line.key.fate else { continue }
            if let index = reasons.firstIndex(where: { $0.what == what && $0.fix == fix }) {
                reasons[index].paths.append(short(line.path))
            } else {
                reasons.append((what, fix, [short(line.path)]))
            }
        }
        return "## Refused\n\n| keys | why | instead |\n| --- | --- | --- |\n"
            + reasons.map { "| \($0.paths.joined(separator: ", ")) | \($0.what) | \($0.fix) |\n" }.joined()
                + """
                | `network_mode: host`, `pid: host`, `privileged: true` | a service has a network and processes of its own | name ports and capabilities |
                | a bind of a missing file, or a missing device | docker would make a directory in its place | make it; `create_host_path: true` makes a directory of any name |
                | another `runtime` than runc, a volume's `driver`, NFS in `driver_opts` | only the host can have them | mount it on the host, and name its directory |
                | more than 256 ports in one entry, more than 257 services in one network, a file of more than 1 MiB | limits of mesh | name fewer, or split it |

                mesh also refuses a key that compose doesn't have, and suggests the nearest one.

                """
    }
}
