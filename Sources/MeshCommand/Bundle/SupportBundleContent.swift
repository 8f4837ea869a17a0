// Collects the contents of a support bundle. Only the files and reports that are listed explicitly here are included.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Primitives
import Workloads

struct SupportBundleContent {
    private let directories: DirectoryOptions
    private var paths: MeshPaths { directories.paths }
    private(set) var files: [(name: String, text: String)] = []
    private(set) var redacted = 0

    /// The number of bytes to include from the end of each log.
    private static let logBytes = 256 << 10
    /// The number of records of closed flows to include.
    private static let endedFlows = 500

    init(_ directories: DirectoryOptions) { self.directories = directories }

    mutating func collectFiles() throws {
        addRedactedFile(named: "versions.txt", text: SupportBundleContent.versions)
        addCommandOutput("check.txt", of: Check.self, [])
        addCommandOutput("status.txt", of: Status.self, [])
        addCommandOutput("node-status.json", of: NodeStatusCommand.self, ["--json"])
        addCommandOutput("trust.json", of: TrustShow.self, ["--json"])
        addCommandOutput(
            "flows-ended.json", of: Flows.self,
            ["--ended", "--last", "\(SupportBundleContent.endedFlows)", "--json"])
        addCommandOutput("edges.json", of: Edges.self, ["--json"])
        addCommandOutput("records-verify.txt", of: RecordsVerify.self, [])
        addFile("node.yaml", paths.nodeConfigurationFile)
        addFile("node.log", paths.nodeLog)
        for instance in try Instance.allRunning(in: paths) { addInstanceFiles(instance) }
    }

    func manifest(at now: Int) -> String {
        var table = Table(["FILE", ">BYTES"])
        for file in files { table.addRow([file.name, "\(file.text.utf8.count)"]) }
        return
            "mesh bundle of \(WallTime.rfc3339(seconds: now)), mesh \(MeshRelease.version)\n\(redacted) values "
            + "that look like secrets were redacted; no key was read.\n\n" + table.text
    }

    // MARK: Adding files

    private mutating func addInstanceFiles(_ instance: Instance) {
        let directory = "instances/" + instance.shortID + "/"
        let paths = ["config", "status", "flows", "metrics"]
        let answers = AdminClient.send(paths.map { (instance.socket, .get("/" + $0)) })
        for (name, answer) in zip(paths, answers) {
            switch answer {
            case .success(let answer):
                var text = answer.text
                if name == "config" {
                    let (clean, count) = Redaction.redactConfiguration(text)
                    text = clean
                    redacted += count
                }
                addRedactedFile(named: directory + name + (name == "metrics" ? ".txt" : ".json"), text: text)
            case .failure(let failure):
                addRedactedFile(
                    named: directory + name + ".failed", text: "the sidecar \(failure.description)\n")
            }
        }
        for log in [MeshPaths.sidecarLogName, MeshPaths.stackLogName] {
            addFile(directory + log, instance.directory + "/" + log)
        }
    }

    private mutating func addFile(_ name: String, _ path: String) {
        guard let text = SupportBundleContent.tail(of: path, bytes: SupportBundleContent.logBytes) else {
            return
        }
        addRedactedFile(named: name, text: text)
    }

    private mutating func addCommandOutput<V: Command>(
        _ name: String, of subcommand: V.Type, _ arguments: [String]
    ) {
        var place: [String] = []
        if let directory = self.directories.runtimeDirectory { place += ["--runtime-dir", directory] }
        if let directory = self.directories.stateDirectory { place += ["--state-dir", directory] }
        do {
            let answer = try subcommand.parse(arguments + place).makeOutput()
            addRedactedFile(named: name, text: answer.text + answer.warning)
        } catch {
            addRedactedFile(named: name, text: "\(error)\n")
        }
    }

    private mutating func addRedactedFile(named name: String, text: String) {
        let (clean, count) = Redaction.redactText(text)
        redacted += count
        files.append((name, clean))
    }

    /// Returns up to the last `bytes` bytes of a file, starting at a line boundary. Returns nil unless `path` is a regular file;
    /// a symbolic link is rejected because it could point anywhere.
    private static func tail(of path: String, bytes: Int) -> String? {
        let descriptor = open(path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        var status = stat()
        guard fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG else { return nil }
        let start = max(0, Int(status.st_size) - bytes)
        lseek(descriptor, off_t(start), SEEK_SET)
        guard let content = try? FileContent.read(descriptor, named: path, atMost: bytes) else { return nil }
        let text = String(decoding: content, as: UTF8.self)
        return start == 0 ? text : String(text.drop { $0 != "\n" }.dropFirst())
    }

    private static var versions: String {
        var name = utsname()
        uname(&name)
        let release = (try? FileContent.read("/etc/os-release", atMost: 4096)) ?? []
        let kernel = [
            stringFromCharArray(&name.sysname), stringFromCharArray(&name.release),
            stringFromCharArray(&name.version), stringFromCharArray(&name.machine),
        ]
        return "mesh \(MeshRelease.version)\n\(kernel.joined(separator: " "))\n"
            + String(decoding: release, as: UTF8.self)
    }

    private static func stringFromCharArray<T>(_ field: inout T) -> String {
        withUnsafeBytes(of: &field) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
    }
}
