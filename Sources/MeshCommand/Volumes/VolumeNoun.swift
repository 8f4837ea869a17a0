import ArgumentParser
import Glibc
import SidecarProtocol

struct VolumeNoun: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "volume",
        abstract: "See, copy, move, back up and restore the volumes of workloads of images.",
        subcommands: [
            VolumeList.self, VolumeCopy.self, VolumeMove.self, VolumeBackup.self, VolumeRestore.self,
            VolumeRemove.self,
        ])
}

/// A folder that mesh keeps for the workloads of one namespace: `shop/data`.
struct KeptVolume {
    let namespace: String
    let name: String
    let folder: String

    var title: String { "\(namespace)/\(name)" }

    static func all(in paths: MeshPaths) -> [KeptVolume] {
        let root = paths.state + "/volumes"
        return entries(of: root).filter { !$0.hasPrefix(".") }.flatMap { namespace in
            entries(of: "\(root)/\(namespace)").filter { !$0.hasPrefix(".") }.map {
                KeptVolume(namespace: namespace, name: $0, folder: "\(root)/\(namespace)/\($0)")
            }
        }
    }

    /// `data` where one namespace has it, else `shop/data`.
    static func named(_ text: String, in paths: MeshPaths) throws(Complaint) -> KeptVolume {
        let all = all(in: paths)
        let found = all.filter { $0.title == text || $0.name == text }
        guard let volume = found.first else {
            let near = Spelling.nearest(to: text, among: all.map(\.title))
            throw Complaint(
                "there is no volume \"\(text)\"",
                fix: near.map { "did you mean \($0)?" } ?? "mesh volume list shows those that there are")
        }
        guard found.count == 1 else {
            throw Complaint(
                "\"\(text)\" means several volumes",
                fix: "use one of: \(found.map(\.title).joined(separator: ", "))")
        }
        return volume
    }

    /// Kept workloads that have it, and whether they run.
    func users(_ kept: [ManagedWorkload], in paths: MeshPaths) -> [ManagedWorkload] {
        kept.filter { workload in
            guard workload.workload.namespace == namespace,
                let spec = WorkloadSpec.kept(workload.workload, in: paths),
                let configuration = try? ConfigurationCompiler.compile(spec.configuration, file: spec.source)
                    .configuration
            else { return false }
            return configuration.image.volumes.contains { $0.source == .named(name) }
        }
    }

    func refuseRunning(_ place: PlaceOptions) throws(Complaint) {
        guard let runner = try RunnerClient.ofKept(place) else { return }
        let running = users(try runner.list(), in: place.paths).filter { $0.process != 0 }.map(
            \.workload.description)
        guard running.isEmpty else {
            throw Complaint(
                "\(title) is in use by \(running.joined(separator: ", "))",
                fix: "mesh stop \(running.joined(separator: " ")) first")
        }
    }

    /// Whether its owner has made it a link to a directory, as on a larger disk.
    var isLinked: Bool {
        FileStatus(folder, followsLink: false)?.isLink == true && FileStatus(folder)?.isFolder == true
    }

    /// A backup would lack the volume without a word.
    func refuseBrokenLink() throws(Complaint) {
        guard FileStatus(folder) == nil else { return }
        throw Complaint("\(title) is a link that leads nowhere", fix: "mount the disk behind \(folder)")
    }

    /// What is mounted there is another disk of somebody's, and no part of a volume that is replaced or removed.
    func refuseMounted() throws(Complaint) {
        guard let parent = realpath(ComposeFolder.folder(of: folder), nil) else { return }
        defer { free(parent) }
        let place = String(cString: parent) + "/" + name
        let table = (try? FileContent.read("/proc/self/mountinfo", atMost: 16 << 20)) ?? []
        guard
            let mounted = MountTable.places(table).first(where: { $0 == place || $0.hasPrefix(place + "/") })
        else { return }
        throw Complaint(
            "another disk is mounted at \(mounted), which mesh leaves as it is", fix: "umount it first")
    }
}

/// What `/proc/self/mountinfo` says.
enum MountTable {
    /// Where something is mounted.
    static func places(_ table: [UInt8]) -> [String] {
        table.split(separator: 10).compactMap { line in
            let fields = line.split(separator: 32, maxSplits: 5)
            return fields.count > 5 ? String(decoding: plain(fields[4]), as: UTF8.self) : nil
        }
    }

    /// `a b` of `a\040b`, as the kernel writes blanks, line breaks and backslashes.
    private static func plain(_ field: ArraySlice<UInt8>) -> [UInt8] {
        var plain: [UInt8] = []
        var rest = field
        while let byte = rest.popFirst() {
            let digits = String(decoding: rest.prefix(3), as: UTF8.self)
            if byte == UInt8(ascii: "\\"), digits.utf8.count == 3, let code = UInt8(digits, radix: 8) {
                plain.append(code)
                rest = rest.dropFirst(3)
            } else {
                plain.append(byte)
            }
        }
        return plain
    }
}

/// What became of a volume.
struct VolumeOutcome {
    private let volume: KeptVolume
    private let outcome: String
    var warning = ""

    init(_ volume: KeptVolume, _ outcome: String) {
        self.volume = volume
        self.outcome = outcome
    }

    func answer(json: Bool, adding facts: KeyValuePairs<String, JSON> = [:]) -> Answer {
        let text =
            json
            ? "\(JSON.object(["volume": .text(volume.title), "done": .bool(true), "outcome": .text(outcome)]).adding(facts))"
            : "\(volume.title): \(Table.visible(outcome))"
        return Answer(text: text + "\n", warning: warning)
    }
}
