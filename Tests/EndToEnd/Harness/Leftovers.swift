// Checks that nothing is left of a mesh once its programs have ended.

import Foundation
import Glibc
import Testing

struct Leftovers {
    private let mesh: Mesh
    private let networks: Set<String>

    init(of mesh: Mesh, networks: Set<String>) {
        self.mesh = mesh
        self.networks = networks
    }

    /// Waits a while for everything to be gone; records an issue for what isn't, and ends it.
    func check() async {
        let start = ContinuousClock.now
        var found = all()
        while !found.isEmpty, ContinuousClock.now < start + timeout {
            try? await Task.sleep(for: pause(afterPollOf: .milliseconds(25), waited: .now - start))
            found = all()
        }
        guard !found.isEmpty else { return }
        Issue.record("left over of \(mesh.directory):\n\(found.joined(separator: "\n"))")
        mesh.keepLogs()
        killProcesses()
    }

    func killProcesses() {
        for process in processes() { kill(process.pid, SIGKILL) }
    }

    /// The current leftovers, one line each.
    func all() -> [String] {
        processes().map { "process \($0.pid): \($0.words)" }
            + mesh.instanceDirectories.map { "instance folder \($0)" } + sockets() + mounts() + namespaces()
    }

    /// Processes with the mesh's mark in their environment, or started from its own executables.
    private func processes() -> [(pid: pid_t, words: String)] {
        Leftovers.processIDs().compactMap { pid in
            let words = ProcessFile.read("/proc/\(pid)/cmdline")
            // A zombie process has no command line.
            guard pid != getpid(), !words.isEmpty else { return nil }
            let program = Link.target(of: "/proc/\(pid)/exe")
            let isOurs =
                words.holds(mesh.directory + "/") || program?.hasPrefix(mesh.directory + "/") == true
                || ProcessFile.read("/proc/\(pid)/environ").holds("MESH_TEST_MARK=\(mesh.directory)\0")
            return isOurs ? (pid, words.replacingOccurrences(of: "\0", with: " ")) : nil
        }
    }

    /// Unix sockets that somebody listens on, and their names.
    private func sockets() -> [String] {
        let bound = ownLines(of: "/proc/net/unix").map { "socket \($0)" }
        let names = FileManager.default.enumerator(atPath: mesh.runtime)?.compactMap { $0 as? String } ?? []
        return bound
            + names.filter { $0.hasSuffix(".sock") }.map { "socket \(mesh.runtime)/\($0)" }
    }

    private func mounts() -> [String] { ownLines(of: "/proc/self/mountinfo").map { "mount \($0)" } }

    private func ownLines(of path: String) -> [String] {
        let text = ProcessFile.read(path)
        guard text.holds(mesh.directory + "/") else { return [] }
        return text.split(separator: "\n").map(String.init).filter { $0.holds(mesh.directory + "/") }
    }

    /// Network namespaces of workloads in which some process still lives.
    private func namespaces() -> [String] {
        guard !networks.isEmpty else { return [] }
        return Leftovers.processIDs().compactMap { pid in
            let network = Link.target(of: "/proc/\(pid)/ns/net")
            guard let network, networks.contains(network) else { return nil }
            return "\(network) by process \(pid)"
        }
    }

    private static func processIDs() -> [pid_t] {
        let names = try? FileManager.default.contentsOfDirectory(atPath: "/proc")
        return (names ?? []).compactMap { pid_t($0) }
    }
}

extension String {
    /// `contains` by bytes. Every process is searched after every test, for which Foundation takes many times as long.
    func holds(_ part: String) -> Bool {
        Data(utf8).range(of: Data(part.utf8)) != nil
    }
}
