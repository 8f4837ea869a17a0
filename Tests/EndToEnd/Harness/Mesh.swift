// A test's mesh: private directories, a node and workloads, and their teardown.

import Foundation
import Glibc
import ProgramFiles
import Synchronization
import Testing

/// A mesh in a directory of its own. Everything that a test starts is started through it, and ended by it.
final class Mesh: Sendable {
    /// Short, since it begins the paths of sockets.
    let directory: String
    /// The host's name, for the logs.
    let name: String
    let turn: Turn? = Turn.current
    let person: Person
    let datapath: Datapath
    private let searchPath: String
    /// Processes that may have to be ended.
    private let children = Mutex<[ChildProcess]>([])
    private let numbers = Atomic<Int>(0)
    /// Network namespaces that were seen; no process in them may outlive the mesh. Each is held open, since the kernel would
    /// give its number to another test's.
    private let networks = Mutex<[String: FileHandle]>([:])

    var bin: String { directory + "/bin" }
    var runtime: String { directory + "/run" }
    var state: String { directory + "/state" }
    var cache: String { directory + "/cache" }
    /// The directory for workloads' files, which they may write.
    var work: String { directory + "/work" }

    /// Runs a test in a mesh of its own, skipped loudly where `setting` is unavailable, and checks that
    /// nothing of it is left.
    static func with(_ setting: Setting, _ body: (Mesh) async throws -> Void) async throws {
        let person = try await setting.orSkip()
        let turn = try await Turn.take(hosts: 1)
        let mesh = try Mesh(person: person, datapath: setting.datapath)
        try await turn.run {
            try await body(mesh)
        } finally: {
            await mesh.close()
        }
    }

    /// The meshes of all tests that haven't been closed yet.
    static let living = Mutex<[Mesh]>([])
    static let directoryPrefix = "/tmp/mt."

    init(name: String = "host", person: Person, datapath: Datapath) throws {
        searchPath = try QuickRestic.directory.get() + ":" + Installed.searchPath
        var template = Array((Mesh.directoryPrefix + "XXXXXX").utf8CString)
        guard let made = mkdtemp(&template) else { throw HarnessError("mkdtemp: errno \(errno)") }
        directory = String(cString: made)
        self.name = name
        self.person = person
        self.datapath = datapath
        // Others may pass through, since a workload's server may switch to another user.
        chmod(directory, 0o711)
        for path in [bin, work, directory + "/home", directory + "/log"] {
            mkdir(path, 0o755)
            chown(path, person.uid, person.gid)
        }
        chown(directory, person.uid, person.gid)
        do {
            try Executables.link(into: bin)
            try KnownDigests.write(for: self)
        } catch {
            try? FileManager.default.removeItem(atPath: directory)
            throw error
        }
        Mesh.living.withLock { $0.append(self) }
    }

    /// The environment of the mesh's processes; nothing is inherited from the test's.
    var environment: [String: String] {
        [
            "PATH": "\(bin):\(searchPath)", "HOME": directory + "/home", "USER": person.name,
            "LOGNAME": person.name, "LANG": "C.UTF-8", "TERM": "xterm", "SHELL": "/bin/bash",
            "MESH_RUNTIME_DIR": runtime, "MESH_STATE_DIR": state, "MESH_CONFIG_DIR": directory + "/config",
            "MESH_CACHE_DIR": cache, "MESH_TEST_MARK": directory, "MESH_HOST_TIMEOUT": "40",
            // A fixed range, whatever networks the machine is in. `AddressTests` and `OwnNetworkTests` try the default.
            "MESH_ADDRESSES": "198.18.0.0/15",
        ]
    }

    // MARK: Starting

    /// Starts any program as this mesh's user; its process id stays the one returned.
    func start(
        _ words: [String], as name: String, environment extra: [String: String] = [:],
        terminal: String? = nil,
        input: Int32? = nil
    ) throws -> Running {
        let number = numbers.add(1, ordering: .relaxed).newValue
        let log = "\(directory)/log/\(number)-\(name.replacingOccurrences(of: "/", with: "."))"
        var words = words
        if person.uid != geteuid() {
            words = ["setpriv", "--reuid", person.name, "--regid", "\(person.gid)", "--init-groups"] + words
        }
        let streams = ChildProcess.Streams(
            output: log + ".out", error: log + ".err", terminal: terminal, inputDescriptor: input)
        let process = try ChildProcess(
            words, environment: environment.merging(extra) { $1 }, directory: work, streams: streams)
        children.withLock { $0.append(process) }
        return Running(mesh: self, name: name, process: process, log: log)
    }

    /// Starts `command` behind a sidecar of its own.
    func launch(
        _ name: String? = nil, serves: [String] = [], accepts: [String] = [], calls: [String] = [],
        options: [String] = [], environment: [String: String] = [:], terminal: String? = nil,
        input: Int32? = nil, command: [String]
    ) throws -> Running {
        var words = ["mesh-launch", "--datapath", datapath.rawValue]
        if let name { words += ["--name", name] }
        for serve in serves { words += ["--serve", serve] }
        for accept in accepts { words += ["--accept", accept] }
        for call in calls { words += ["--call", call] }
        words += options + ["--"] + command
        return try start(
            words, as: name ?? "unnamed", environment: environment, terminal: terminal, input: input)
    }

    /// Starts `command` behind a sidecar, and waits for its end.
    func run(
        _ name: String? = nil, serves: [String] = [], accepts: [String] = [], calls: [String] = [],
        options: [String] = [], environment: [String: String] = [:], input: Int32? = nil,
        within limit: Duration = .seconds(60), command: [String]
    ) async throws -> Outcome {
        try await launch(
            name, serves: serves, accepts: accepts, calls: calls, options: options,
            environment: environment, input: input, command: command
        ).outcome(within: limit)
    }

    /// Runs one of the mesh's own programs, or any other, outside of any sidecar.
    @discardableResult
    func host(
        _ words: String..., environment: [String: String] = [:], within limit: Duration = .seconds(60)
    ) async throws -> Outcome {
        try await start(
            words, as: words[0].split(separator: "/").last.map(String.init) ?? "host",
            environment: environment
        )
        .outcome(within: limit)
    }

    /// Writes a file for workloads, with its directory, and gives it to this mesh's user.
    @discardableResult
    func write(_ text: String, to name: String, mode: mode_t = 0o644) throws -> String {
        let path = name.hasPrefix("/") ? name : "\(work)/\(name)"
        let parent = (path as NSString).deletingLastPathComponent
        if !FileManager.default.fileExists(atPath: parent) {
            try FileManager.default.createDirectory(atPath: parent, withIntermediateDirectories: true)
            chown(parent, person.uid, person.gid)
        }
        try Data(text.utf8).write(to: URL(filePath: path))
        if mode & 0o111 != 0 { ProgramFiles.awaitExecutable(path) }
        chmod(path, mode)
        chown(path, person.uid, person.gid)
        return path
    }

    func makeDirectory(_ name: String, mode: mode_t = 0o755) -> String {
        let path = "\(work)/\(name)"
        mkdir(path, mode)
        chmod(path, mode)
        chown(path, person.uid, person.gid)
        return path
    }

    /// A Python program of the test's own, for what no ordinary tool does.
    func python(_ name: String, _ source: String, _ arguments: String...) throws -> [String] {
        ["/usr/bin/python3", "-u", try write(source, to: name + ".py")] + arguments
    }

    /// A command prefix that switches a root workload to an ordinary Unix user; empty for other workloads.
    var asServer: [String] {
        guard person.uid == 0 else { return [] }
        return ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
    }

    func noteNetwork(of process: Int) {
        guard let handle = FileHandle(forReadingAtPath: "/proc/\(process)/ns/net"),
            let network = Link.target(of: "/proc/self/fd/\(handle.fileDescriptor)")
        else { return }
        networks.withLock { $0[network] = handle }
    }

    // MARK: The end

    /// Ends everything that was started, and checks that nothing is left of it.
    func close() async {
        // A task of its own can still wait when the test's task is cancelled.
        await Task {
            for child in children.withLock({ $0 }) { await end(child) }
            _ = try? await host("mesh", "node", "stop")
            await leftovers.check()
        }.value
        networks.withLock { $0 = [:] }
        Mesh.living.withLock { $0.removeAll { $0 === self } }
        try? FileManager.default.removeItem(atPath: directory)
    }

    var leftovers: Leftovers { Leftovers(of: self, networks: networks.withLock { Set($0.keys) }) }

    private func end(_ child: ChildProcess) async {
        for signal in [SIGTERM, SIGKILL] where child.ended == nil {
            child.signal(signal)
            // A stopped job would not notice otherwise.
            child.signal(SIGCONT)
            let deadline = ContinuousClock.now + .seconds(5)
            while child.ended == nil, ContinuousClock.now < deadline {
                try? await Task.sleep(for: .milliseconds(5))
            }
        }
    }

    /// The logs of all running sidecars.
    var sidecarLogs: String {
        instanceDirectories.map {
            (try? String(contentsOfFile: $0 + "/sidecar.log", encoding: .utf8)) ?? ""
        }.joined()
    }

    var instanceDirectories: [String] {
        let names = try? FileManager.default.contentsOfDirectory(atPath: runtime + "/instances")
        return (names ?? []).sorted().map { "\(runtime)/instances/\($0)" }
    }
}
