// The files of a test's host. Its /tmp, /var/tmp, /srv and /mnt are its own, so the directory of another host doesn't exist on
// it, and one path can hold different files on two hosts. The system's programs and the checkout are the same on all.

import Foundation
import Glibc

extension Host {
    private static let ownDirectories = ["/var/tmp", "/srv", "/mnt", "/tmp"]

    /// Holds the host's own directories.
    private var disk: String { mesh.directory + "/disk" }

    /// Where the test finds a path of this host, such as `/srv/shop`.
    func outside(_ path: String) -> String { path.hasPrefix(mesh.directory + "/") ? path : disk + path }

    /// - Returns: the arguments of EnterHost that mount the disk.
    func makeDisk() throws -> [String] {
        let checkout = URL(filePath: #filePath).appending(path: "../../../..").standardized
        let releases: [String] = FormerRelease.root.map { [$0] } ?? []
        let needed: [String] = [mesh.directory, try NetworkShare.root.get(), checkout.path] + releases
        let kept = needed.filter { path in
            access(path, F_OK) == 0 && Host.ownDirectories.contains { path.hasPrefix($0 + "/") }
        }
        for path in Host.ownDirectories + kept {
            try FileManager.default.createDirectory(atPath: disk + path, withIntermediateDirectories: true)
        }
        for path in Host.ownDirectories { chmod(disk + path, 0o1777) }
        // /tmp comes last, since it hides the sources of the others.
        return try QuickRestic.mount() + kept.flatMap { [$0, disk + $0] }
            + Host.ownDirectories.filter { access($0, F_OK) == 0 }.flatMap { [disk + $0, $0] }
    }

    /// Writes a file into /srv. A program of the host begins in its file's directory, and so needs one that all hosts have.
    ///
    /// - Returns: its path on this host.
    @discardableResult
    func write(_ text: String, to name: String) throws -> String {
        try mesh.write(text, to: outside("/srv/" + name))
        return "/srv/" + name
    }

    /// Copies another host's file or directory to the same path on this one, as `scp` would.
    ///
    /// - Returns: that path.
    @discardableResult
    func receive(_ path: String) async throws -> String {
        guard outside(path) != path else { return path }
        let parent = (outside(path) as NSString).deletingLastPathComponent
        try FileManager.default.createDirectory(atPath: parent, withIntermediateDirectories: true)
        try await succeed(["cp", "-aT", "--remove-destination", path, outside(path)])
        return path
    }

    // MARK: Images of the disk

    /// Files that outlast a reboot, other than executables and the test's logs.
    private static let lasting = ["state", "config", "cache", "home", "work", "disk"]

    /// Switches the host off, and copies its disk.
    ///
    /// - Returns: the directory of the copy.
    func saveDisk() async throws -> String {
        let image = mesh.directory + "/image-\(UInt32.random(in: 0...(.max)))"
        try await copyDisk(from: mesh.directory, to: image)
        return image
    }

    /// Switches the host off, and gives it the disk of `saveDisk`. Files that still exist keep their inodes, as in a real image.
    func setBack(to image: String) async throws { try await copyDisk(from: image, to: mesh.directory) }

    private func copyDisk(from source: String, to target: String) async throws {
        try Skip.unlessInstalled("rsync")
        await stopHard()
        let options = ["-aHAX", "--numeric-ids", "--checksum", "--inplace", "--delete"]
        let choice = Host.lasting.map { "--include=/\($0)" } + ["--exclude=/*"]
        try await succeed(["rsync"] + options + choice + [source + "/", target + "/"])
    }
}

/// Directories that every host mounts, as from a file server. Programs report to a test through them.
enum NetworkShare {
    fileprivate static let root = Result { try Scratch.directory("share") }

    /// A new directory that anybody may write.
    static func directory() throws -> String {
        var template = Array((try root.get() + "/XXXXXX").utf8CString)
        guard let made = mkdtemp(&template) else { throw HarnessError("mkdtemp: errno \(errno)") }
        chmod(made, 0o777)
        return String(cString: made)
    }
}
