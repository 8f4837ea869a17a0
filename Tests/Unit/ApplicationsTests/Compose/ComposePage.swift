import Applications

/// docs/reference/compose-keys.md: its opening, and the table of keys.
enum ComposePage {
    static var text: String { beginning + asWritten + otherwise + withoutEffect + refused }

    private static let beginning = """
        # Keys of compose files

        This page lists how `mesh apply` handles each key, and `mesh plan` shows that for your own file.
        [The guide](../guides/compose.md) has the commands, the differences in reading a file, and `x-mesh`.


        """

    private static func rows(_ isWanted: (ComposeKey.Handling) -> Bool) -> [ComposeKey.DocumentationRow] {
        ComposeKey.documentationRows.filter { isWanted($0.key.fate) }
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
            + "| `docker.sock` and `podman.sock` in `volumes` | [mesh's Docker API](docker-api.md) answers there. "
            + "The sockets of containerd and CRI-O are left out |\n"
            + "| `/run/dbus`, `/run/systemd` and similar paths in `volumes` | left out: their sockets lead around the sidecar. "
            + "`x-mesh: {sockets: [PATH]}` lets the program have one |\n\n"
    }

    private static var withoutEffect: String {
        var text = "## Without effect\n\n| keys | why |\n| --- | --- |\n"
        for kind in ComposeKey.NoEffectReason.allCases {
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
