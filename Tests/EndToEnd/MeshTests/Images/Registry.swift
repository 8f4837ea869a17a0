// Debian's registry of images, on loopback.

import Foundation
import Testing

@testable import Harness

struct Registry {
    let mesh: Mesh
    /// The command prefix that enters the network namespace with the registry's loopback.
    var entry: [String] = []

    /// - Parameter twin: the port and the directory that the registries of several hosts share.
    func start(password: Bool = false, twin: (port: Int, storage: String)? = nil) async throws -> (
        running: Running, name: String
    ) {
        try Skip.unlessInstalled("docker-registry", "skopeo", "umoci")
        let port = try twin?.port ?? Int(FreePort.next())
        var lines = [
            "version: 0.1", "log: {level: error, accesslog: {disabled: true}}",
            "storage: {filesystem: {rootdirectory: \(twin?.storage ?? mesh.work + "/registry")}}",
            "http: {addr: \"127.0.0.1:\(port)\"}",
        ]
        if password {
            // The user anna, with the password `secret`.
            let user = "anna:$2b$04$Kn6IPOTsF1AyyRXz6vZ1ZuloEIE41N885QWdS09pYu1yawltLQwge\n"
            lines.append("auth: {htpasswd: {realm: r, path: \(try mesh.write(user, to: "passwords"))}}")
        }
        let file = try mesh.write(lines.joined(separator: "\n") + "\n", to: "registry-\(port).yml")
        let running = try mesh.start(entry + ["docker-registry", "serve", file], as: "registry")
        let name = "127.0.0.1:\(port)"
        try await eventually("the registry to answer: \(running.error)") {
            try await mesh.start(entry + ["curl", "-s", "-o", "/dev/null", "http://\(name)/v2/"], as: "curl")
                .outcome().isSuccess
        }
        return (running, name)
    }

    func push(_ layout: String, _ name: String, _ more: String...) async throws {
        // Without a session skopeo looks for logins in /run/containers, which root's use of it may have closed to others.
        let pushed = try await mesh.start(
            entry + ["env", "XDG_RUNTIME_DIR=/", "skopeo", "copy", "--dest-tls-verify=false"] + more + [
                "oci:\(layout):1", "docker://\(name)",
            ],
            as: "push"
        ).outcome()
        try #require(pushed.isSuccess, "\(pushed)")
    }
}
