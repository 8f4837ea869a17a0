// A machine in a test of several hosts. It has its own network, host name, directories of mesh, and view of the file system.

import Foundation
import Glibc
import Testing

struct Host {
    let name: String
    /// The name of its network namespace.
    let network: String
    /// Programs that this starts run outside of the host, and see the files of all hosts.
    let mesh: Mesh
    /// The ordinary user who types its commands; nil for root.
    private(set) var user: Person?
    /// The command that gives a program this host's name and disk.
    private var enter: [String] = []

    init(_ name: String, _ root: Person) async throws {
        self.name = name
        mesh = try Mesh(name: name, person: root, datapath: .veth)
        network = mesh.directory.split(separator: "/").last! + "-\(name)"
        enter = try [Executables.besideTests("EnterHost") + "/EnterHost", name] + makeDisk() + ["--"]
        try await ip("netns", "add", network)
        try await ip("-n", network, "link", "set", "lo", "up")
    }

    /// The same host, on which this person types the commands and owns mesh's directories.
    func operated(by person: Person) async throws -> Host {
        guard person.uid != 0 else { return self }
        let owner = "\(person.uid):\(person.gid)"
        try await succeed(["chown", owner, mesh.directory])
        try await succeed(["chown", "-R", owner, mesh.work, mesh.cache, mesh.directory + "/home"])
        var host = self
        host.user = person
        return host
    }

    // MARK: Programs

    /// The prefix that runs a command on this host.
    var entry: [String] {
        let login = user.map { ["setpriv", "--reuid", $0.name, "--regid", "\($0.gid)", "--init-groups"] }
        return ["ip", "netns", "exec", network] + enter + (login ?? [])
    }

    func start(_ words: [String], as name: String, environment: [String: String] = [:]) throws -> Running {
        try mesh.start(entry + words, as: name, environment: environment)
    }

    func launch(_ name: String, _ options: [String], _ command: [String]) throws -> Running {
        try start(["mesh-launch", "--name", name] + options + ["--"] + command, as: name)
    }

    /// The node's own status report; nil if no node runs.
    func node() async throws -> JSON? {
        let outcome = try await mesh.host("mesh", "node", "status", "--json")
        return outcome.isSuccess ? try JSON(parsing: outcome.output) : nil
    }

    func meet(_ text: String) throws {
        try mesh.write("mesh: 1\n" + text, to: mesh.directory + "/config/node.yaml")
    }

    func ip(_ words: String...) async throws { try await succeed(["ip"] + words) }

    /// Runs a command outside of the host, as root.
    func succeed(_ words: [String]) async throws {
        let outcome = try await mesh.start(words, as: words[0]).outcome()
        guard outcome.isSuccess else { throw HarnessError("\(words): \(outcome)") }
    }

    /// All processes in the host's network namespace.
    func processes() async -> [pid_t] {
        let found = try? await mesh.start(["ip", "netns", "pids", network], as: "ip").outcome()
        return (found?.output ?? "").split(whereSeparator: \.isWhitespace).compactMap { pid_t($0) }
    }

    // MARK: Faults

    /// Kills all of the host's processes.
    func kill() async {
        for _ in 0..<100 {
            let processes = await processes()
            if processes.isEmpty { return }
            // A runner that outlived a program for a moment would record its end, which no loss of power does.
            for process in processes { Glibc.kill(process, SIGSTOP) }
            for process in processes { Glibc.kill(process, SIGKILL) }
            try? await Task.sleep(for: .milliseconds(20))
        }
    }

    /// Stops the host as a power failure would.
    func stopHard() async {
        await kill()
        for name in (try? FileManager.default.contentsOfDirectory(atPath: mesh.runtime)) ?? [] {
            try? FileManager.default.removeItem(atPath: "\(mesh.runtime)/\(name)")
        }
    }

    /// Starts the runner, as its unit does after a boot.
    func boot() async throws { try await succeed(entry + ["mesh-runner", "--detach"]) }

    func cutOff() async throws { try await ip("-n", network, "link", "set", "eth0", "down") }

    func reconnect() async throws { try await ip("-n", network, "link", "set", "eth0", "up") }

    /// A task of its own can still wait when the test's task is cancelled.
    func end() async { await Task { await remove() }.value }

    private func remove() async {
        // A host that takes part in its domain's decisions keeps running, and so do the processes that a login has started.
        if FileManager.default.fileExists(atPath: mesh.state + "/kept/mesh/hosts")
            || FileManager.default.fileExists(atPath: Login.home(on: self))
        {
            await stopHard()
        }
        _ = try? await mesh.start(["ip", "netns", "del", network], as: "ip").outcome()
        await mesh.close()
    }
}
