// Reads an /etc/init.d script, for daemons whose packages have no systemd unit. Like systemd-sysv-generator(8), it wraps the
// script as a service: the script starts the daemon, which forks into the background and is then supervised.

import Workloads

package enum InitScript {
    package static func isInitScript(_ text: String) -> Bool {
        text.hasPrefix("#!") && text.contains("### BEGIN INIT INFO")
    }

    /// - Parameter path: the path of the script.
    package static func makeProgram(
        path: String, host: ImportHostEnvironment, supervisorCommand holder: [String]
    )
        -> ImportedProgram
    {
        let name = path[(path.lastIndex(of: "/").map(path.index(after:)) ?? path.startIndex)...]
        var program = ImportedProgram(
            name: String(name.hasSuffix(".sh") ? name.dropLast(3) : name), command: holder + [path, "start"])
        program.directory = "/"
        program.restart = .onFailure
        // Set `SYSTEMCTL_SKIP_REDIRECT`, because the script would otherwise delegate to systemd.
        program.environment = ["PATH=\(SystemdServiceReader.searchPath)", "SYSTEMCTL_SKIP_REDIRECT=1"]
        program.settings = ImportedProgram.MeshConfigSetting.settingsAllowingAllCallers(unlessSetIn: [])
        if host.userID != 0 {
            program.notes.append(
                FileLineDiagnostic(1, "scripts in /etc/init.d expect to run as root", fix: "apply it as root")
            )
        }
        return program
    }
}
