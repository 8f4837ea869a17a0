import Foundation
import Glibc

/// A login session of an ordinary user on a host.
struct Login {
    private let host: Host
    private let person: Person
    private var session: String { host.mesh.directory + "/s" }

    static func home(on host: Host) -> String { host.mesh.directory + "/u" }

    init(_ host: Host, _ person: Person) throws {
        self.host = host
        self.person = person
        for (path, mode) in [(Login.home(on: host), mode_t(0o755)), (session, 0o700)] {
            guard mkdir(path, mode) == 0, chown(path, person.uid, person.gid) == 0 else {
                throw HarnessError("\(path) can't be made: errno \(errno)")
            }
        }
    }

    /// Runs a line of the shell in the home directory, to its end.
    func type(_ line: String) async throws -> Outcome {
        let variables = [
            "HOME=\(Login.home(on: host))", "USER=\(person.name)", "LOGNAME=\(person.name)",
            "XDG_RUNTIME_DIR=\(session)", "PATH=\(host.mesh.bin):\(Installed.searchPath)", "LANG=C.UTF-8",
            "MESH_TEST_MARK=\(host.mesh.directory)",
        ]
        let words =
            ["setpriv", "--reuid", person.name, "--regid", "\(person.gid)", "--init-groups", "env", "-i"]
            + variables + ["sh", "-c", "cd && \(line)"]
        return try await host.start(words, as: "type").outcome()
    }

    func write(_ text: String, to name: String) throws {
        _ = try host.mesh.write(text, to: "\(Login.home(on: host))/\(name)")
    }
}
