// A script of /etc/init.d, for daemons whose packages bring no unit. systemd makes one of it (systemd-sysv-generator(8)),
// and so does this reader: the script starts its program, which goes into the background and is held.

import Workloads

package enum InitScript {
    package static func isOne(_ text: String) -> Bool {
        text.hasPrefix("#!") && text.contains("### BEGIN INIT INFO")
    }

    /// - Parameter path: of the script itself.
    package static func read(path: String, host: HostFacts, holder: [String]) -> PlannedProgram {
        let name = path[(path.lastIndex(of: "/").map(path.index(after:)) ?? path.startIndex)...]
        var program = PlannedProgram(
            name: String(name.hasSuffix(".sh") ? name.dropLast(3) : name), command: holder + [path, "start"])
        program.directory = "/"
        program.restart = .onFailure
        // Without the second variable, the script would redirect to systemd.
        program.environment = ["PATH=\(ServiceReader.searchPath)", "SYSTEMCTL_SKIP_REDIRECT=1"]
        program.settings = PlannedProgram.Setting.open(beside: [])
        if host.userID != 0 {
            program.notes.append(
                FileNote(1, "scripts in /etc/init.d expect to run as root", fix: "apply it as root"))
        }
        return program
    }
}
