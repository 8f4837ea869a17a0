import Identity
import Primitives
import Workloads

/// The text of docs/reference/config.md.
enum ConfigurationPage {
    static var text: String {
        var lines = introduction + [""]
        lines += [
            "| key | example | default | flag | a change needs | |",
            "| --- | --- | --- | --- | --- | --- |",
        ]
        lines += ConfigurationKey.all.map(row)
        lines += ConfigurationKey.all.flatMap { section($0.name, $0.explanation) }
        lines += [""] + values + [""]
        lines += ["| key | example | |", "| --- | --- | --- |"]
        lines += NodeConfigurationKey.all.map {
            "| `\($0.name)` | `[\"\($0.example)\"]` | \(cell($0.name, $0.explanation)) |"
        }
        lines += NodeConfigurationKey.all.flatMap { section($0.name, $0.explanation) }
        return lines.joined(separator: "\n") + "\n"
    }

    /// A longer explanation is hard to read in a table, so it continues in a section of its own.
    private static let cellWordsMaximum = 60

    private static func cell(_ name: String, _ explanation: String) -> String {
        guard explanation.split(separator: " ").count > cellWordsMaximum else { return explanation }
        return "\(sentences(of: explanation)[0]) [Details](#\(name))"
    }

    private static func section(_ name: String, _ explanation: String) -> [String] {
        guard explanation.split(separator: " ").count > cellWordsMaximum else { return [] }
        let parts = sentences(of: explanation)
        return ["", "### `\(name)`", "", parts[0], ""] + parts.dropFirst().map { "- \($0)" }
    }

    private static func sentences(of text: String) -> [String] {
        text.replacing(". ", with: ".\n").split(separator: "\n").map(String.init)
    }

    private static func row(_ key: ConfigurationKey) -> String {
        let change =
            switch key.change {
            case .live: "`mesh reload`"
            case .fixed: "a restart"
            case .atNextStart: "the next start"
            case .ofKeeping: "`mesh apply`"
            }
        let example =
            switch key.form {
            case .programs: "{\(key.example)}"
            // A line of cron alone is the usual.
            case .pairs where ["schedule", "update"].contains(key.name): "\"\(key.example)\""
            case _ where key.isList: "[\(quoted(key.example))]"
            default: key.example
            }
        let cells = [
            "`\(key.name)`", "`\(example)`", standard(key), key.flag.map { "`\($0.name)`" } ?? "",
            key.form == .schema ? "" : change, cell(key.name, key.explanation),
        ]
        return "| " + cells.map { $0.replacing("|", with: "\\|") }.joined(separator: " | ") + " |"
    }

    /// YAML reads `a: b` and a bracket otherwise.
    private static func quoted(_ text: String) -> String {
        text.contains(":") && text.contains("[") ? "\"\(text)\"" : text
    }

    /// The default for a file that doesn't name the key.
    private static func standard(_ key: ConfigurationKey) -> String {
        if key.form == .schema || key.form == .workload { return "" }
        guard let workload = try? WorkloadName(namespace: "default", name: "w"),
            case .text(let text) = key.value(WorkloadConfiguration(workload: workload))
        else { return "none" }
        return key.name == "memory" ? "`256MiB`" : "`\(text)`"
    }

    private static let introduction = """
        # Configuration

        A workload is described by a YAML file, by flags of `mesh-launch`, or by both: a flag with a single value overrides
        the file, and a list extends the file's list.

        ```yaml
        mesh: 1
        workload: web
        command: [nginx, -c, /etc/nginx/web.conf, -g, "daemon off;"]
        serves:  [8080]
        accepts: [client, "admin:8080"]
        calls:   [db:5432]
        egress:  [api.example.com:443]
        ```

        `mesh config check FILE` reports each error with its line and a fix.
        `mesh-launch --config FILE --print-config` prints every key with its effective value. This page is generated from the
        tables of keys (Sources/Base/Workloads/Configuration), and a test compares it.

        ## A workload's file
        """.split(separator: "\n", omittingEmptySubsequences: false).map(String.init)

    private static let values = """
        Environment variables and the working directory are the launcher's: the program has those that `mesh-launch` was started
        with.

        ## Values

        - A **port** is `8080`, `"8080"` or, in `serves`, `8080/udp`. Ranges are for `egress`, mappings (`443:8443`) for `serves` and
          `publish`: the port that others dial comes first.
        - A **workload's name** is `db`, `shop/db` or, as `mesh status` prints it, `spiffe://DOMAIN/ns/shop/w/db`.
          A `_` in it counts as `-`: `my_db` is `my-db`.
        - A **host** in `egress` is `api.example.com:443`, or a URL that says no more: `https://api.example.com`.
          [ports-and-egress.md](../guides/ports-and-egress.md) lists the other forms.
        - **Variables** such as `$HOME` aren't replaced, nor is `~`. `mesh config check` warns if a command contains one.
        - Words such as `eventual` are case-insensitive. A list of one entry needs no brackets.
        - The file is UTF-8, or UTF-16 as Windows saves it. Anchors, aliases and tags of YAML are refused.

        ## A node's file

        `node.yaml`, in mesh's config directory, joins this host to others. `mesh-node` reads it as it starts, and
        again at `mesh node reload`.
        """.split(separator: "\n", omittingEmptySubsequences: false).map(String.init)
}
