// Services by their names alone, as systemctl takes them: `mesh apply nginx.service`.

import HostSupport

package enum UnitSearch {
    /// systemd's search path, without the directories of generators, whose units exist only while systemd runs.
    private static let directories = [
        "/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system",
        "/usr/lib/systemd/system",
        "/lib/systemd/system", "/run/systemd/generator", "/run/systemd/generator.late",
    ]

    /// The name itself where it is a path, or no unit of that name is there.
    package static func path(of name: String) -> String {
        guard name.hasSuffix(".service"), !name.contains("/"), FileStatus(name) == nil else { return name }
        let template = name.firstIndex(of: "@").map { String(name[...$0]) + ".service" } ?? name
        for directory in directories {
            let isThere = [name, template].contains { FileStatus("\(directory)/\($0)") != nil }
            if isThere { return "\(directory)/\(name)" }
        }
        // A package without a unit has a script.
        let script = "/etc/init.d/" + name.dropLast(".service".count)
        return FileStatus(script) == nil ? name : script
    }
}
