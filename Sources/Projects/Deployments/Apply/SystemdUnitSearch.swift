// Finds a systemd service by its name alone, as systemctl does, for commands such as `mesh apply nginx.service`.

import HostSupport

package enum SystemdUnitSearch {
    /// The directories that are searched for units, in systemd's order of precedence, except that generated units come last.
    /// Generated units exist only while systemd runs.
    private static let directories = [
        "/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system",
        "/usr/lib/systemd/system",
        "/lib/systemd/system", "/run/systemd/generator", "/run/systemd/generator.late",
    ]

    /// Returns the path of the unit or init script for `name`. Returns `name` unchanged if it is a path or an existing file,
    /// doesn't end in `.service`, or isn't found.
    package static func path(of name: String) -> String {
        guard name.hasSuffix(".service"), !name.contains("/"), FileStatus(name) == nil else { return name }
        let template = name.firstIndex(of: "@").map { String(name[...$0]) + ".service" } ?? name
        for directory in directories {
            let isThere = [name, template].contains { FileStatus("\(directory)/\($0)") != nil }
            if isThere { return "\(directory)/\(name)" }
        }
        // Fall back on the init script, for a package that has no unit.
        let script = "/etc/init.d/" + name.dropLast(".service".count)
        return FileStatus(script) == nil ? name : script
    }
}
