// Released executables on a test's host, and the upgrade from them.

import Foundation
import Glibc
import Testing

extension Mesh {
    /// Unpacks an archive of a release for this mesh's user. It is decompressed once in a run, since that takes seconds.
    func unpack(_ archive: String, into directory: String) async throws {
        let name = URL(filePath: archive).pathComponents.suffix(2).joined(separator: "-")
        let script = """
            exec 3>"$2.lock"; flock 3
            [ -e "$2" ] || { xz -dc "$1" >"$2.new"; mv "$2.new" "$2"; }
            mkdir -p "$3"; tar -xf "$2" -C "$3"; chown -R "$4" "$3"
            """
        let plain = "\(try Scratch.directory("releases"))/\(name.dropLast(".xz".count))"
        let process = try Scratch.start(script, [archive, plain, directory, "\(person.uid):\(person.gid)"])
        let ending = try await awaited("\(archive) to be unpacked", within: .seconds(120)) { process.ended }
        try #require(ending == .exited(0), "\(archive) can't be unpacked into \(directory)")
    }

    /// Unpacks a release's executables. The test is skipped if they are missing.
    ///
    /// - Returns: their directory.
    func unpack(_ release: FormerRelease) async throws -> String {
        if let reason = release.skipReason { try Skip.now(reason) }
        let directory = makeDirectory("released")
        try await unpack(release.archive, into: directory)
        return directory
    }

    /// Unpacks release 0.3.0, and returns the directory of its executables.
    func unpackThirdRelease() async throws -> String { try await unpack(.version3) }
}

extension Host {
    /// Installs release 0.2.0 in the place of this build. The test is skipped if that release is missing.
    func installSecondRelease() async throws { try await install(try await mesh.unpack(.version2)) }

    /// Each file takes the place of the former one at once, as a package's does.
    func install(_ directory: String, names: [String] = Executables.names) async throws {
        let script =
            "from=$1 to=$2; shift 2; for name; do cp $from/$name $to/new && mv $to/new $to/$name || exit; done"
        try await succeed(["sh", "-c", script, "sh", directory, mesh.bin] + names)
    }

    /// Release 0.1.0 ignores a replica that connects before its own state has started, for as long as that session lasts.
    /// If the log of the host's store shows that order, this restarts the peers' sidecars, which open new sessions.
    func reconnectStoreOfFirstRelease(to peers: [Host]) async throws {
        let instances = mesh.runtime + "/instances"
        let start: Substring = try await awaited("the store of \(name) to start") { () -> Substring? in
            for instance in (try? FileManager.default.contentsOfDirectory(atPath: instances)) ?? [] {
                let log = try? String(contentsOfFile: "\(instances)/\(instance)/sidecar.log", encoding: .utf8)
                if let log, let ready = log.range(of: "mesh/hosts ready on") {
                    return log[..<ready.lowerBound]
                }
            }
            return nil
        }
        guard start.contains("session with mesh/hosts established") else { return }
        for peer in peers {
            let sidecar: Int = try await awaited("the store's sidecar on \(peer.name)") { () -> Int? in
                let all = try JSON(parsing: try await peer.mesh("status", "--json").output)["instances"].list
                return all.first { $0["workload"].text == "mesh/hosts" }?["sidecar_pid"].number
            }
            Glibc.kill(pid_t(sidecar), SIGKILL)
        }
    }

    /// Installs this build, and has it take over while the programs run.
    func upgrade() async throws {
        try await install(try Executables.directory.get())
        let words = ["mesh", "upgrade", "--local", "--ready-within", "60"]
        let done = try await start(words, as: "upgrade").outcome(within: .seconds(300))
        try #require(done.isSuccess, "\(done)")
    }
}
