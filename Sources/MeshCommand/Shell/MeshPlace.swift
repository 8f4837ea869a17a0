// Which mesh the command speaks of: the caller's own, or the one whose folders are named.

import ArgumentParser
import Glibc
import SidecarProtocol
import SystemIO

struct PlaceOptions: ParsableArguments {
    @Option(
        name: .customLong("runtime-dir"),
        help: "The runtime directory to look into, such as /run/user/1000/mesh; yours by default.")
    var runtimeFolder: String?

    @Option(
        name: .customLong("state-dir"),
        help: "The state directory to look into; yours by default.")
    var stateFolder: String?

    var paths: MeshPaths {
        let own = MeshPaths.current()
        var paths = MeshPaths(
            runtime: runtimeFolder ?? own.runtime, state: stateFolder ?? own.state, config: own.config,
            cache: own.cache)
        if stateFolder == nil { paths.findDomain() }
        return paths
    }

    /// These options as they were given.
    var arguments: [String] {
        (runtimeFolder.map { ["--runtime-dir", $0] } ?? []) + (stateFolder.map { ["--state-dir", $0] } ?? [])
    }
}

extension MeshPaths {
    /// The folders of the user who runs this process.
    static func current() -> MeshPaths {
        let userID = geteuid()
        var paths = MeshPaths(
            userID: userID, home: home(of: userID), environment: variable,
            isUsable: { isPrivateFolder($0, of: userID) })
        paths.findDomain()
        return paths
    }

    /// The host's, where these folders lead to the node of all users.
    fileprivate mutating func findDomain() {
        if SharedFolder.isReached(MeshPaths.systemNodeFolder, by: nodeFolder) {
            domain = MeshPaths.systemDomain
        }
    }

    private static func variable(_ name: String) -> String? {
        getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// $HOME where it is the user's own, else what the user database says.
    private static func home(of userID: UInt32) -> String? {
        if let home = variable("HOME"), FileStatus(home)?.owner == userID { return home }
        guard let entry = getpwuid(userID), let folder = entry.pointee.pw_dir else { return nil }
        let home = String(cString: folder)
        return FileStatus(home)?.owner == userID ? home : nil
    }

    /// Whether a folder exists, belongs to the user, and is nobody else's to write.
    static func isPrivateFolder(_ path: String, of userID: UInt32) -> Bool {
        guard let status = FileStatus(path, followsLink: false) else { return false }
        return status.isFolder && status.owner == userID && status.permissions & 0o022 == 0
    }
}

/// What stat(2) says of a path.
struct FileStatus {
    let owner: UInt32
    let size: Int
    let modified: Int
    private let mode: mode_t

    /// Nil where it can't be asked for, mostly because there is no such path.
    init?(_ path: String, followsLink: Bool = true) {
        var status = stat()
        guard (followsLink ? stat(path, &status) : lstat(path, &status)) == 0 else { return nil }
        owner = status.st_uid
        size = Int(status.st_size)
        modified = Int(status.st_mtim.tv_sec)
        mode = status.st_mode
    }

    var permissions: UInt32 { mode & 0o7777 }
    var isFolder: Bool { mode & S_IFMT == S_IFDIR }
    var isLink: Bool { mode & S_IFMT == S_IFLNK }
    var isCharacterDevice: Bool { mode & S_IFMT == S_IFCHR }
}

/// The names in a folder, sorted; empty where it can't be read.
func entries(of folder: String) -> [String] { FileBytes.names(in: folder) }

/// As the kernel has it; empty where it has none.
func ownHostName() -> String {
    var name = [UInt8](repeating: 0, count: 256)
    guard gethostname(&name, name.count - 1) == 0 else { return "" }
    return String(decoding: name.prefix { $0 != 0 }, as: UTF8.self)
}

enum MeshPlace {
    /// Whether this process runs behind a sidecar: its resolver is the mesh's.
    static var isInsideWorkload: Bool {
        WorkloadResolver.isNamed(in: (try? FileContent.read("/etc/resolv.conf", atMost: 1 << 16)) ?? [])
    }
}
